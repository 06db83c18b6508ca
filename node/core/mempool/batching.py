"""Batches transactions that call the same contract method at about the same time, so that they share a block.

Each phase of a training round ends with one such transaction per member. Without batching, each would get its own
block and delay other transactions.
"""

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field

from node.base.types import Digest, Instant, OrgId, Transaction

MAX_BATCH_DELAY_MS = 1_000
"""The longest delay. Within this time all members usually finish a phase of training."""
LINGER_MS = 15
"""Extra wait once a batch is complete, so that an unrelated transaction can join its block instead of waiting for the
next one. The timer restarts after each block, because members that submit sequentially send the next transaction
when the previous one is final."""

ExpectedSubmitters = Callable[[Transaction], frozenset[OrgId] | None]
"""The members expected to submit the same call soon; None if the transaction must not wait."""


@dataclass(slots=True)
class _PendingBatch:
    """Pending calls of one method."""

    since_ms: int
    """When the first one arrived."""
    completed_at_ms: int | None = None
    """When the last expected call arrived. Reset at each new block; None while calls are missing."""
    by_id: dict[Digest, Transaction] = field(default_factory=dict)
    by_org: Counter[OrgId] = field(default_factory=Counter)

    @property
    def due_at(self) -> int:
        """When the delay ends, in `mono_ms`."""
        latest = self.since_ms + MAX_BATCH_DELAY_MS
        return latest if self.completed_at_ms is None else min(latest, self.completed_at_ms + LINGER_MS)

    def refresh(self, expected_submitters: frozenset[OrgId], now: Instant) -> None:
        """Record whether all expected calls have arrived.

        If no submitters are expected, the calls are late and wait for the maximum delay.
        """
        if not expected_submitters or not expected_submitters <= self.by_org.keys():
            self.completed_at_ms = None
        elif self.completed_at_ms is None:
            self.completed_at_ms = now.mono_ms


class DelayedCalls:
    """The delayed transactions, by contract and method."""

    def __init__(self, expected_submitters: ExpectedSubmitters) -> None:
        self._expected_submitters = expected_submitters
        self._by_method: dict[tuple[str, str], _PendingBatch] = {}

    def __len__(self) -> int:
        """How many transactions are delayed."""
        return sum(len(batch.by_id) for batch in self._by_method.values())

    @property
    def due_at(self) -> int | None:
        """When the first delay ends, in `mono_ms`; None if nothing is delayed."""
        return min((batch.due_at for batch in self._by_method.values()), default=None)

    def add(self, transaction: Transaction, now: Instant) -> None:
        """Delay the transaction if other members are expected to submit the same call."""
        body = transaction.body
        expected_submitters = self._expected_submitters(transaction)
        if expected_submitters is not None:
            batch = self._by_method.setdefault((body.contract, body.method), _PendingBatch(now.mono_ms))
            batch.by_id[transaction.id] = transaction
            batch.by_org[body.org] += 1
            batch.refresh(expected_submitters, now)

    def remove(self, transaction: Transaction) -> None:
        """The transaction left the mempool."""
        body = transaction.body
        batch = self._by_method.get((body.contract, body.method))
        if batch is not None and batch.by_id.pop(transaction.id, None) is not None:
            batch.by_org -= Counter((body.org,))
            if not batch.by_id:
                del self._by_method[body.contract, body.method]

    def refresh(self, now: Instant) -> None:
        """Recompute which calls are expected, after a block was committed."""
        for batch in self._by_method.values():
            batch.completed_at_ms = None
            # Use the newest call's expected submitters for the whole batch. Calls of other jobs may be released early.
            latest = next(reversed(batch.by_id.values()))
            batch.refresh(self._expected_submitters(latest) or frozenset(), now)
