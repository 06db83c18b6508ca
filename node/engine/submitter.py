"""Creates and signs this member's transactions, and retries calls that the ledger has not recorded.

The last used nonce is persisted, so that a transaction that was pending when the process died does not share its nonce
with a new one. Each start also skips some nonces, because a power loss may undo the last write.
"""

from collections.abc import Awaitable, Callable, Hashable, Sequence
from dataclasses import dataclass

from node.base.deferral import when_ready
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
    again_ms: int
    """How long to wait after a refusal."""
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
        highest = highest_nonce()
        self._last = max(highest, last)
        # Skip at most half of the remaining window, so that new nonces do not push pending ones out of it.
        left = NONCE_WINDOW - (self._last - highest)
        self._last += clock.now().wall_ms % max(1, left // 2)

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
        self._attempts = {key: attempt for key, attempt in self._attempts.items() if now_ms < attempt.at_ms + VALID_MS}
        key = (contract, method, payload if about is None else about)
        last, again_ms = self._attempts.get(key), AGAIN_FIRST_MS
        record = None if last is None or last.id is None else self._find(last.id)
        # If the last attempt was accepted, the state has changed since, and this is a new call.
        if last is not None and (record is None or not record.receipt.accepted):
            is_pending = last.id is not None and self._is_waiting(last.id)
            if is_pending or now_ms < last.at_ms + last.again_ms:
                return
            again_ms = min(2 * last.again_ms, AGAIN_MAX_MS)
        attempt = self._attempts[key] = _Attempt(now_ms, again_ms)
        try:
            attempt.id = await self.submit(contract, method, payload)
        except SubmissionRefused as refused:
            self._log(f"{contract}.{method} was rejected: {refused} ({refused.code})")

    async def submit_many(self, calls: Sequence[tuple[str, str, bytes]]) -> list[Digest | SubmissionRefused]:
        """Sign and submit (contract, method, payload) calls as a batch. Returns an id or a refusal for each.

        Raises `SubmissionRefused` if this member cannot sign at all.
        """
        signer, bodies = await when_ready(lambda: self._recorded(calls))
        outcomes = await self._offer(signer, bodies)
        again = [index for index, outcome in enumerate(outcomes) if isinstance(outcome, SubmissionRefused)]
        # Retry only if a block has changed the node key in the meantime.
        if again and (other := self._signer()).public_key != signer.public_key:
            for index, outcome in zip(again, await self._offer(other, [bodies[at] for at in again]), strict=True):
                outcomes[index] = outcome
        return outcomes

    def _recorded(self, calls: Sequence[tuple[str, str, bytes]]) -> tuple[Signer, list[TransactionBody]]:
        signer = self._signer()
        bodies = self._bodies(calls)
        self._record(bodies)
        return signer, bodies

    def _bodies(self, calls: Sequence[tuple[str, str, bytes]]) -> list[TransactionBody]:
        first = max(self._last, self._highest_nonce()) + 1
        self._last = first + len(calls) - 1
        self._keep(self._last)
        # Expiry is measured in block time, which may be ahead of the local clock.
        valid_until_ms = max(self._clock.now().wall_ms, self._head_time_ms()) + VALID_MS
        return [
            TransactionBody(self._chain, self._org, nonce, valid_until_ms, contract, method, payload)
            for nonce, (contract, method, payload) in enumerate(calls, first)
        ]

    async def _offer(self, signer: Signer, bodies: Sequence[TransactionBody]) -> list[Digest | SubmissionRefused]:
        transactions = tuple(
            Transaction(body, Signature(signer.sign(transaction_signing_bytes(body)))) for body in bodies
        )
        refusals = await self._hand_in(transactions)
        return [refusal or transaction.id for refusal, transaction in zip(refusals, transactions, strict=True)]

    def _signer(self) -> Signer:
        key = self._key_in_force()
        if key is None:
            raise SubmissionRefused(
                "not-a-member",
                f"{self._org} cannot sign transactions until the network's members admit it. If its node key "
                "was revoked, send them a new card: lepton keys rotate node --card-out FILE",
            )
        signer = self._keyring.signer(key)
        if signer is None:
            raise SubmissionRefused(
                "no-key",
                f"this member does not have its current node key {key.hex()}; restore the key from a backup",
            )
        return signer
