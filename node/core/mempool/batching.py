"""Delays calls that several members submit at about the same time, so that they go into one block.

The phases of a training round end with such calls. Each would otherwise make a block of its own, and other transactions
would wait for these blocks.
"""

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field

from node.base.types import Digest, Instant, OrgId, Transaction

GATHER_MS = 1_000
"""The longest delay. Within this time all members usually finish a phase of training."""
ALONE_MS = 15
"""Once all calls have arrived, they wait this much longer for an unrelated transaction to share the block. That
transaction would otherwise wait about as long for their block. The timer restarts after each block, because members
that submit sequentially send the next transaction when the previous one is final."""

Companions = Callable[[Transaction], frozenset[OrgId] | None]
"""The members expected to submit the same call soon; None if the transaction must not wait."""


@dataclass(slots=True)
class _Gathering:
    """Pending calls of one method."""

    since_ms: int
    """When the first one arrived."""
    complete_ms: int | None = None
    """When the last expected call arrived, or the latest block after that; None while calls are missing."""
    by_id: dict[Digest, Transaction] = field(default_factory=dict)
    by_org: Counter[OrgId] = field(default_factory=Counter)

    @property
    def due_at(self) -> int:
        """When the delay ends, in `mono_ms`."""
        latest = self.since_ms + GATHER_MS
        return latest if self.complete_ms is None else min(latest, self.complete_ms + ALONE_MS)

    def refresh(self, companions: frozenset[OrgId], now: Instant) -> None:
        """Note whether all expected calls have arrived. If none are expected, these came too late to share a block."""
        if not companions or not companions <= self.by_org.keys():
            self.complete_ms = None
        elif self.complete_ms is None:
            self.complete_ms = now.mono_ms


class DelayedCalls:
    """The delayed transactions, by contract and method."""

    def __init__(self, companions: Companions) -> None:
        self._companions = companions
        self._by_method: dict[tuple[str, str], _Gathering] = {}

    def __len__(self) -> int:
        """How many transactions are delayed."""
        return sum(len(gathering.by_id) for gathering in self._by_method.values())

    @property
    def due_at(self) -> int | None:
        """When the first delay ends, in `mono_ms`; None if nothing is delayed."""
        return min((gathering.due_at for gathering in self._by_method.values()), default=None)

    def add(self, transaction: Transaction, now: Instant) -> None:
        """Delay the transaction if other members are expected to submit the same call."""
        body = transaction.body
        companions = self._companions(transaction)
        if companions is not None:
            gathering = self._by_method.setdefault((body.contract, body.method), _Gathering(now.mono_ms))
            gathering.by_id[transaction.id] = transaction
            gathering.by_org[body.org] += 1
            gathering.refresh(companions, now)

    def remove(self, transaction: Transaction) -> None:
        """The transaction left the mempool."""
        body = transaction.body
        gathering = self._by_method.get((body.contract, body.method))
        if gathering is not None and gathering.by_id.pop(transaction.id, None) is not None:
            gathering.by_org -= Counter((body.org,))
            if not gathering.by_id:
                del self._by_method[body.contract, body.method]

    def refresh(self, now: Instant) -> None:
        """Recompute which calls are expected, after a block was committed."""
        for gathering in self._by_method.values():
            gathering.complete_ms = None
            # The latest call stands for all. If some belong to another job, their block may come early.
            latest = next(reversed(gathering.by_id.values()))
            gathering.refresh(self._companions(latest) or frozenset(), now)
