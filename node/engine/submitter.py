"""Turns this member's contract calls into signed transactions, and submits them to the engine.

A call is a contract, a method and a payload. It comes from a command, through `app/daemon/handlers.py`, or from a
capability. The submitter adds the chain id, the sender, a nonce and an expiry, signs the result with the node key, and
passes it to `Engine.submit` in `loop.py`.

Rules:

- `submit` returns once the local mempool has admitted the transaction. It is not in a block yet, and the contract may
  still reject it. `Engine.final` waits for its receipt.
- A transaction expires `VALID_MS` after the local time or the last block's time, whichever is later.
- It is signed with the node key that the ledger lists for this member. If the mempool rejects it and a block has
  rotated that key in the meantime, the same body is signed once more with the new key.
- `tell` is for reconciliation loops, which repeat a call until the ledger shows its effect. It submits nothing while
  the previous attempt is pending, and backs off exponentially after an attempt that failed.

Invariants:

- Nonces only increase, and each is above the highest that the ledger has from this member. The ledger accepts a nonce
  once, so no transaction is executed twice.
- The last nonce is persisted before anything is signed. So a transaction that was pending when the process died does
  not share its nonce with a new one. Each start also skips some nonces, because a power loss may undo the last write.

What a failure discards:

- A refusal discards the transaction. Its nonce stays unused, which is harmless because the ledger allows gaps.
- A crash discards the back-off state and the local mempool. A transaction that had reached a peer can still be
  committed. Any other is lost: a reconciliation loop submits the call again, and a user must repeat the command.
"""

from collections.abc import Awaitable, Callable, Hashable, Sequence
from dataclasses import dataclass

from node.base.deferral import when_ready
from node.base.messages import Message
from node.base.ports import Clock, Keyring, Signer, TransactionRecord
from node.base.types import (
    NONCE_WINDOW,
    Digest,
    OrgId,
    PublicKey,
    Signature,
    Transaction,
    TransactionBody,
    transaction_signing_bytes,
)
from node.engine.loop import SubmissionRefused

VALID_MS = 600_000
AGAIN_FIRST_MS = 4_000
AGAIN_MAX_MS = VALID_MS // 2
"""A rejected call is retried after `AGAIN_FIRST_MS`, with exponential back-off up to this limit."""


@dataclass(slots=True)
class _Attempt:
    """The latest attempt to get a call onto the ledger."""

    at_ms: int
    backoff_ms: int
    """How long after `at_ms` the call may be retried if this attempt fails."""
    id: Digest | None = None
    """None if the mempool rejected the transaction."""


class Submitter:
    """Signs transactions with the node key and submits them to the engine."""

    def __init__(
        self,
        org: OrgId,
        chain: Digest,
        keyring: Keyring,
        clock: Clock,
        key_in_force: Callable[[], PublicKey | None],
        highest_nonce: Callable[[], int],
        head_time_ms: Callable[[], int],
        hand_in: Callable[[tuple[Transaction, ...]], Awaitable[list[SubmissionRefused | None]]],
        *,
        find: Callable[[Digest], TransactionRecord | None],
        is_waiting: Callable[[Digest], bool],
        log: Callable[[str], None],
        last: int,
        keep: Callable[[int], None],
        record: Callable[[Sequence[TransactionBody]], None] = lambda _bodies: None,
    ) -> None:
        """Create a submitter.

        - `key_in_force()` and `highest_nonce()` return this organisation's node key and highest nonce on the ledger.
        - `head_time_ms()` returns the last block's time.
        - `hand_in` submits transactions, and returns a refusal or None for each.
        - `find` returns a committed transaction's record, and `is_waiting` whether a transaction is still pending.
        - `keep` persists the last used nonce. `last` is the value persisted before this start, or 0.
        - `record` gets all transactions before they are signed, and may raise `SubmissionRefused` or `Deferred`.
        """
        self._org = org
        self._chain = chain
        self._keyring = keyring
        self._clock = clock
        self._key_in_force = key_in_force
        self._highest_nonce = highest_nonce
        self._head_time_ms = head_time_ms
        self._hand_in = hand_in
        self._keep = keep
        self._record = record
        self._find = find
        self._is_waiting = is_waiting
        self._log = log
        self._attempts: dict[Hashable, _Attempt] = {}
        ledger_nonce = highest_nonce()
        self._last_nonce = max(ledger_nonce, last)
        # Skip at most half of the remaining window, so that new nonces do not push pending ones out of it.
        window_left = NONCE_WINDOW - (self._last_nonce - ledger_nonce)
        skip_limit = max(1, window_left // 2)
        self._last_nonce += clock.now().wall_ms % skip_limit

    async def submit(self, contract: str, method: str, payload: bytes) -> Digest:
        """Sign and submit one call. Returns the transaction's id, or raises `SubmissionRefused`."""
        (outcome,) = await self.submit_many([(contract, method, payload)])
        if isinstance(outcome, SubmissionRefused):
            raise outcome
        return outcome

    async def tell(self, contract: str, method: str, payload: bytes, about: Hashable = None) -> None:
        """Submit a call unless an earlier attempt is pending or backing off.

        Callers repeat this, typically after each block, until the ledger records the call. `about` identifies attempts
        at the same call, and defaults to the payload. Refusals are logged.
        """
        now_ms = self._clock.now().mono_ms
        self._drop_expired_attempts(now_ms)
        if about is None:
            about = payload
        key = (contract, method, about)
        previous = self._attempts.get(key)
        backoff_ms = AGAIN_FIRST_MS
        # If the previous attempt was accepted, the state has changed since, and this is a new call.
        if previous is not None and not self._was_accepted(previous):
            if self._is_pending(previous):
                return
            if now_ms < previous.at_ms + previous.backoff_ms:
                return
            backoff_ms = min(2 * previous.backoff_ms, AGAIN_MAX_MS)
        attempt = _Attempt(now_ms, backoff_ms)
        self._attempts[key] = attempt
        try:
            attempt.id = await self.submit(contract, method, payload)
        except SubmissionRefused as refused:
            self._log(f"{contract}.{method} was rejected: {refused} ({refused.code})")

    async def submit_many(self, calls: Sequence[tuple[str, str, bytes]]) -> list[Digest | SubmissionRefused]:
        """Sign and submit (contract, method, payload) calls as a batch. Returns an id or a refusal for each.

        Raises `SubmissionRefused` if this member cannot sign at all.
        """
        signer, bodies = await when_ready(lambda: self._prepare(calls))
        outcomes = await self._offer(signer, bodies)
        refused = [index for index, outcome in enumerate(outcomes) if isinstance(outcome, SubmissionRefused)]
        if not refused:
            return outcomes
        # A retry can only help if a block has rotated the node key in the meantime.
        current_signer = self._signer()
        if current_signer.public_key == signer.public_key:
            return outcomes
        refused_bodies = [bodies[index] for index in refused]
        retried = await self._offer(current_signer, refused_bodies)
        for index, outcome in zip(refused, retried, strict=True):
            outcomes[index] = outcome
        return outcomes

    def _drop_expired_attempts(self, now_ms: int) -> None:
        for key, attempt in list(self._attempts.items()):
            if now_ms >= attempt.at_ms + VALID_MS:
                del self._attempts[key]

    def _was_accepted(self, attempt: _Attempt) -> bool:
        """Whether the attempt is in a block, and the contract accepted it."""
        if attempt.id is None:
            return False
        record = self._find(attempt.id)
        return record is not None and record.receipt.accepted

    def _is_pending(self, attempt: _Attempt) -> bool:
        return attempt.id is not None and self._is_waiting(attempt.id)

    def _prepare(self, calls: Sequence[tuple[str, str, bytes]]) -> tuple[Signer, list[TransactionBody]]:
        """Choose the key, build the bodies, and pass them to `record` before anything is signed."""
        signer = self._signer()
        bodies = self._build_bodies(calls)
        self._record(bodies)
        return signer, bodies

    def _build_bodies(self, calls: Sequence[tuple[str, str, bytes]]) -> list[TransactionBody]:
        first_nonce = max(self._last_nonce, self._highest_nonce()) + 1
        self._last_nonce = first_nonce + len(calls) - 1
        self._keep(self._last_nonce)
        # Expiry is measured in block time, which may be ahead of the local clock.
        valid_from_ms = max(self._clock.now().wall_ms, self._head_time_ms())
        valid_until_ms = valid_from_ms + VALID_MS
        bodies = []
        for nonce, (contract, method, payload) in enumerate(calls, first_nonce):
            bodies.append(TransactionBody(self._chain, self._org, nonce, valid_until_ms, contract, method, payload))
        return bodies

    async def _offer(self, signer: Signer, bodies: Sequence[TransactionBody]) -> list[Digest | SubmissionRefused]:
        """Sign the bodies and pass them to the mempool. Returns an id or a refusal for each."""
        transactions = tuple(_sign(signer, body) for body in bodies)
        refusals = await self._hand_in(transactions)
        outcomes: list[Digest | SubmissionRefused] = []
        for transaction, refusal in zip(transactions, refusals, strict=True):
            if refusal is None:
                outcomes.append(transaction.id)
            else:
                outcomes.append(refusal)
        return outcomes

    def _signer(self) -> Signer:
        key = self._key_in_force()
        if key is None:
            raise SubmissionRefused(
                "not-a-member",
                Message.of(
                    "{org} cannot sign transactions until the network's members admit it. If its node key was "
                    "revoked, send them a new card: {lepton keys rotate} node --card-out FILE",
                    org=self._org,
                ),
            )
        signer = self._keyring.signer(key)
        if signer is None:
            raise SubmissionRefused(
                "no-key",
                f"this member does not have its current node key {key.hex()}; restore the key from a backup",
            )
        return signer


def _sign(signer: Signer, body: TransactionBody) -> Transaction:
    signature = signer.sign(transaction_signing_bytes(body))
    return Transaction(body, Signature(signature))
