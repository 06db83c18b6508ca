"""Stores pending transactions, and decides in which order and how soon they go into a block.

The `check` callback validates a transaction against the current state. Each organisation has a quota in count and
bytes. If the mempool is full, the latest transactions of the organisation with the most bytes are evicted, so a flood
cannot displace anyone else's.
"""

from bisect import bisect_right, insort
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from heapq import heappop, heapreplace
from typing import assert_never

from node.base.crypto import digest
from node.base.types import NONCE_WINDOW, Digest, Instant, OrgId, PeerFault, Tick, Transaction
from node.core.mempool.batching import DelayedCalls, ExpectedSubmitters
from node.ledger.errors import Unacceptable

SWEEP_MS = 5_000
"""Time between two searches for expired transactions."""
BAD_MAX = 4_096
"""How many invalid transactions are cached, so that their signatures are not verified again."""

PLACE_BYTES = 512
"""The minimum size charged per transaction when block space is shared between organisations."""

Check = Callable[[Transaction, int], None]
"""(transaction, wall time in ms): raises `Unacceptable` if no block could include the transaction now."""

OTHER_KEY = "other-key"
"""Error code for a signature by the organisation's previous or next key."""
EARLY_MAX = 256
"""Transactions kept for a later check because they may be signed with a key that is not in force yet."""

Renew = Callable[[Transaction], Transaction | None]
"""Signs this member's own transaction again with its current key; None for others' transactions, or without the key."""

_FAULTS = frozenset({"wrong-chain", "too-large", "bad-signature", "bad-nonce"})
"""Error codes that prove that a peer did not check the transaction before it forwarded it."""


@dataclass(frozen=True, slots=True)
class Limits:
    """Limits of the mempool."""

    organisation_transactions: int = NONCE_WINDOW
    """Nonces must lie within a window, so more could never be included together."""
    organisation_bytes: int = 8 << 20
    bytes: int = 64 << 20


@dataclass(frozen=True, slots=True)
class OwnTransaction:
    """This member submits a transaction."""

    transaction: Transaction


@dataclass(frozen=True, slots=True)
class PeerTransaction:
    """A peer forwarded a transaction."""

    peer: OrgId
    transaction: Transaction


@dataclass(frozen=True, slots=True)
class BlockCommitted:
    """A block was committed."""

    transactions: tuple[Transaction, ...]
    time_ms: int
    """The block's time."""
    rekeyed: frozenset[OrgId] = frozenset()
    """Organisations whose node key changed with this block. Their pending transactions are signed with the old one."""


Input = OwnTransaction | PeerTransaction | BlockCommitted | Tick


@dataclass(frozen=True, slots=True)
class Admitted:
    """The transaction is now pending, and should be sent to the other members."""

    transaction: Transaction


@dataclass(frozen=True, slots=True)
class Refused:
    """A submitted transaction was not accepted, or a pending one was dropped."""

    transaction: Digest
    code: str
    reason: str


Effect = Admitted | Refused | PeerFault


@dataclass(slots=True)
class _Queue:
    """One organisation's pending transactions."""

    by_nonce: dict[int, Transaction] = field(default_factory=dict)
    nonces: list[int] = field(default_factory=list)
    """Ascending."""
    bytes: int = 0


class Mempool:
    """Pending transactions by organisation and nonce."""

    def __init__(
        self,
        *,
        check: Check,
        renew: Renew = lambda transaction: None,
        companions: ExpectedSubmitters = lambda transaction: None,
        limits: Limits | None = None,
    ) -> None:
        self._check = check
        self._renew = renew
        self._gatherings = DelayedCalls(companions)
        self._early: dict[tuple[OrgId, Digest], PeerTransaction] = {}
        self._limits = limits or Limits()
        self._queues: dict[OrgId, _Queue] = {}
        self._by_id: dict[Digest, Transaction] = {}
        self._encodings: set[bytes] = set()
        self._bytes = 0
        # Keys cover the signature, so that a copy with a bad signature does not block the valid transaction.
        self._bad: dict[bytes, Unacceptable] = {}
        self._sweep_at: int | None = None

    def __len__(self) -> int:
        """How many transactions are pending."""
        return len(self._by_id)

    @property
    def wake_at(self) -> int | None:
        """When the next `Tick` is due, in `mono_ms`; None if none is needed."""
        return self._sweep_at

    @property
    def due_at(self) -> int | None:
        """When the pending transactions need a block, in `mono_ms`: 0 for at once, None if there are none."""
        return 0 if len(self._by_id) > len(self._gatherings) else self._gatherings.due_at

    def get(self, id_: Digest) -> Transaction | None:
        """The pending transaction with this id."""
        return self._by_id.get(id_)

    def holds(self, form: bytes) -> bool:
        """Whether the transaction with exactly these bytes is pending. This saves decoding duplicates."""
        return form in self._encodings

    def candidates(self, turn: int = 0) -> Iterator[Transaction]:
        """All pending transactions, in fair-queueing order for a block.

        The next one always comes from the organisation that has used the least space so far, in nonce order. `turn`,
        such as the height, selects the organisation that goes first. Do not call `step` while iterating.
        """
        orgs = sorted(self._queues)
        start = turn % len(orgs) if orgs else 0
        orgs = orgs[start:] + orgs[:start]
        nonces = [iter(self._queues[org].nonces) for org in orgs]
        room = [(0, position) for position in range(len(orgs))]
        while room:
            taken, position = room[0]
            nonce = next(nonces[position], None)
            if nonce is None:
                heappop(room)
                continue
            transaction = self._queues[orgs[position]].by_nonce[nonce]
            heapreplace(room, (taken + max(PLACE_BYTES, len(transaction.encoded)), position))
            yield transaction

    def step(self, input: Input, *, now: Instant) -> list[Effect]:
        """Process one input. The caller performs the effects in order."""
        match input:
            case OwnTransaction(transaction):
                effects = self._submitted(transaction, now)
            case PeerTransaction(peer, transaction):
                effects = self._received(peer, transaction, now)
            case BlockCommitted():
                effects = self._committed(input, now)
            case Tick():
                effects = self._ticked(now)
            case _:
                assert_never(input)
        if not self._by_id:
            self._sweep_at = None
        elif self._sweep_at is None:
            self._sweep_at = now.mono_ms + SWEEP_MS
        return effects

    def _submitted(self, transaction: Transaction, now: Instant) -> list[Effect]:
        try:
            return self._admit(transaction, now)
        except Unacceptable as error:
            return [Refused(transaction.id, error.code, error.reason)]

    def _received(self, peer: OrgId, transaction: Transaction, now: Instant) -> list[Effect]:
        try:
            return self._admit(transaction, now)
        except Unacceptable as error:
            is_resigned = error.code == "duplicate" and self._by_id[transaction.id] != transaction
            if (is_resigned or error.code == OTHER_KEY) and len(self._early) < EARLY_MAX:
                self._early[peer, transaction.id] = PeerTransaction(peer, transaction)
            if error.code in _FAULTS:
                return [PeerFault(peer, f"forwarded an invalid transaction: {error}")]
            return []

    def _admit(self, transaction: Transaction, now: Instant) -> list[Effect]:
        """Check and add a transaction. Raises `Unacceptable`. `check` comes last, because it verifies the signature."""
        if transaction.id in self._by_id:
            raise Unacceptable("duplicate", "The transaction is already pending.")
        body = transaction.body
        queue = self._queues.get(body.org)
        if queue is not None:
            self._check_quota(queue, transaction)
        if self._bad and (known := self._bad.get(_fingerprint(transaction))):
            raise known
        try:
            self._check(transaction, now.wall_ms)
        except Unacceptable as error:
            if error.code in _FAULTS:
                self._remember_bad(_fingerprint(transaction), error)
            raise
        self._add(transaction, now)
        dropped = self._make_room()
        if any(removed.id == transaction.id for removed in dropped):
            raise Unacceptable("mempool-full", "The mempool is full; try again later.")
        return [
            *(
                Refused(removed.id, "mempool-full", "Evicted from the full mempool; submit it again.")
                for removed in dropped
            ),
            Admitted(transaction),
        ]

    def _check_quota(self, queue: _Queue, transaction: Transaction) -> None:
        body = transaction.body
        if body.nonce in queue.by_nonce:
            raise Unacceptable("nonce-taken", f"Another transaction with nonce {body.nonce} is already pending.")
        count = self._limits.organisation_transactions
        if len(queue.nonces) >= count:
            raise Unacceptable(
                "too-many", f"{body.org} is at its limit of pending transactions ({count}); try again later."
            )
        if queue.bytes + len(transaction.encoded) > self._limits.organisation_bytes:
            limit = self._limits.organisation_bytes
            raise Unacceptable(
                "too-many", f"{body.org} would exceed its limit of {limit} pending bytes; try again later."
            )

    def _remember_bad(self, fingerprint: bytes, error: Unacceptable) -> None:
        if len(self._bad) >= BAD_MAX:
            del self._bad[next(iter(self._bad))]
        self._bad[fingerprint] = Unacceptable(error.code, error.reason)

    def _make_room(self) -> list[Transaction]:
        """Drop the latest transactions of the organisation with the most bytes until the limit is met."""
        dropped = []
        while self._bytes > self._limits.bytes:
            heaviest = max(sorted(self._queues), key=lambda org: self._queues[org].bytes)
            queue = self._queues[heaviest]
            last = queue.by_nonce[queue.nonces[-1]]
            self._remove(last)
            dropped.append(last)
        return dropped

    def _committed(self, committed: BlockCommitted, now: Instant) -> list[Effect]:
        """Remove transactions that were included, have expired, or became invalid with this block."""
        # The block may have changed keys, so signatures that were bad may be good now.
        self._bad.clear()
        effects: list[Effect] = []
        highest: dict[OrgId, int] = {}
        for included in committed.transactions:
            body = included.body
            highest[body.org] = max(highest.get(body.org, 0), body.nonce)
            queue = self._queues.get(body.org)
            waiting = queue.by_nonce.get(body.nonce) if queue is not None else None
            if waiting is None:
                continue
            self._remove(waiting)
            if waiting.id != included.id:
                effects.append(
                    Refused(
                        waiting.id, "replay", f"Nonce {body.nonce} was taken by another transaction; submit it again."
                    )
                )
        for org, nonce in highest.items():
            effects.extend(self._drop_old_nonces(org, nonce))
        effects.extend(self._expire(committed.time_ms))
        for org in sorted(committed.rekeyed):
            effects.extend(self._rekey(org, now))
        if not committed.transactions:
            effects.extend(self._drop_invalid(now))
        self._gatherings.refresh(now)
        early, self._early = self._early, {}
        for received in early.values():
            effects.extend(self._received(received.peer, received.transaction, now))
        # Check them once only. Otherwise transactions signed with a replaced key would be verified after every block.
        self._early.clear()
        return effects

    def _rekey(self, org: OrgId, now: Instant) -> list[Effect]:
        """After a change of keys, sign this member's transactions again. Other members do the same with theirs."""
        queue = self._queues.get(org)
        if queue is None:
            return []
        effects: list[Effect] = []
        for transaction in list(queue.by_nonce.values()):
            self._remove(transaction)
            try:
                effects.extend(self._admit(self._renew(transaction) or transaction, now))
            except Unacceptable as error:
                effects.append(Refused(transaction.id, error.code, error.reason))
        return effects

    def _drop_invalid(self, now: Instant) -> list[Effect]:
        """After an empty block, drop pending transactions that became invalid: they would demand blocks for ever.

        Examples are transactions of a member that was suspended, or whose TLS certificate has expired.
        """
        effects: list[Effect] = []
        for transaction in list(self.candidates()):
            try:
                self._check(transaction, now.wall_ms)
            except Unacceptable as error:
                self._remove(transaction)
                effects.append(Refused(transaction.id, error.code, error.reason))
        return effects

    def _drop_old_nonces(self, org: OrgId, highest: int) -> list[Effect]:
        queue = self._queues.get(org)
        if queue is None:
            return []
        old = queue.nonces[: bisect_right(queue.nonces, highest - NONCE_WINDOW)]
        effects: list[Effect] = []
        for nonce in old:
            removed = queue.by_nonce[nonce]
            self._remove(removed)
            effects.append(
                Refused(
                    removed.id, "old-nonce", f"Nonce {nonce} is too far below {highest}; submit the transaction again."
                )
            )
        return effects

    def _ticked(self, now: Instant) -> list[Effect]:
        if self._sweep_at is None or now.mono_ms < self._sweep_at:
            return []
        self._sweep_at = None
        return self._expire(now.wall_ms)

    def _expire(self, time_ms: int) -> list[Effect]:
        expired = [waiting for waiting in self._by_id.values() if waiting.body.valid_until_ms < time_ms]
        for removed in expired:
            self._remove(removed)
        return [
            Refused(removed.id, "expired", "The transaction expired while pending; submit it again.")
            for removed in expired
        ]

    def _add(self, transaction: Transaction, now: Instant) -> None:
        body = transaction.body
        queue = self._queues.setdefault(body.org, _Queue())
        queue.by_nonce[body.nonce] = transaction
        insort(queue.nonces, body.nonce)
        queue.bytes += len(transaction.encoded)
        self._bytes += len(transaction.encoded)
        self._by_id[transaction.id] = transaction
        self._encodings.add(transaction.encoded)
        self._gatherings.add(transaction, now)

    def _remove(self, transaction: Transaction) -> None:
        body = transaction.body
        queue = self._queues[body.org]
        del queue.by_nonce[body.nonce]
        queue.nonces.remove(body.nonce)
        queue.bytes -= len(transaction.encoded)
        self._bytes -= len(transaction.encoded)
        del self._by_id[transaction.id]
        self._encodings.discard(transaction.encoded)
        if not queue.nonces:
            del self._queues[body.org]
        self._gatherings.remove(transaction)


def _fingerprint(transaction: Transaction) -> bytes:
    return digest("lepton/waiting", transaction.encoded)
