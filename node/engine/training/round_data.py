"""The data of a running training round in memory: this member's update, fetched inputs, and sums."""

import asyncio
from dataclasses import dataclass, field

import numpy as np

from node.base.types import Digest, OrgId
from node.core.averaging import AveragingRound, CommittedUpdate, LedgerView, Result, SaltedStatistics, Work
from node.core.averaging.integers import Int32s
from node.engine.training.files import TrainingFiles


class RoundData:
    """Written by the work of a training round, and read by the server."""

    def __init__(self, store: TrainingFiles, job: Digest, training_round: int, leaf: int) -> None:
        """`leaf` is the number of values per leaf."""
        self.job = job
        self.training_round = training_round
        self.statistics: dict[OrgId, SaltedStatistics] = {}
        self.inputs: dict[tuple[OrgId, int, int], Int32s] = {}
        self.results: dict[tuple[int, int], Result] = {}
        self.lost: set[tuple[int, int]] = set()
        """Ranges whose sum this member could not fetch."""
        self._store = store
        self._leaf = leaf
        self._own: CommittedUpdate | None = None
        self._loading = asyncio.Lock()

    def keep(self, own: CommittedUpdate) -> None:
        """Keep this member's update in memory. It is on disk already."""
        self._own = own

    async def own(self) -> CommittedUpdate | None:
        """This member's update, read from disk after a restart; None if there is none."""
        async with self._loading:
            if self._own is None:
                self._own = await asyncio.to_thread(self._load)
            return self._own

    async def part(self, owner: OrgId, start: int, stop: int, org: OrgId) -> Int32s:
        """The leaves [start, stop) of a contributor's update. `org` is this member."""
        if owner != org:
            return self.inputs[owner, start, stop]
        own = await self.own()
        if own is None:
            raise FileNotFoundError("this member's update is missing from its disk")
        return own.leaves(start, stop)

    def total(self, leaves: int, leaf_values: int) -> Int32s:
        """The sums of all ranges as one vector."""
        total = np.empty(leaves * leaf_values, dtype=np.int32)
        for (start, stop), result in self.results.items():
            total[start * leaf_values : stop * leaf_values] = result.values
        return total

    def _load(self) -> CommittedUpdate | None:
        update = self._store.update(self.job, self.training_round)
        return None if update is None else CommittedUpdate(update.values, update.seed, self._leaf)


@dataclass(slots=True)
class RunningRound:
    """A running training round: its state machine, its data, and the tasks that perform its work."""

    machine: AveragingRound
    data: RoundData
    view: LedgerView | None = None
    """The ledger view that the state machine last received, and to which its effects refer."""
    tasks: dict[Work, asyncio.Task[None]] = field(default_factory=dict)
    applied: asyncio.Event = field(default_factory=asyncio.Event)
    """Set when the new model is on disk."""
    model: Digest | None = None
    """The digest of the model that this member last computed for this round."""
    progress_ms: int = 0
    """When data last arrived or a step was finished, on the monotonic clock."""

    def is_making_model(self, progress_since_ms: int) -> bool:
        """Whether this member is still computing the new model, and has made progress since `progress_since_ms`."""
        if self.applied.is_set() or self.data.lost or self.progress_ms <= progress_since_ms:
            return False
        return any(not task.done() for task in self.tasks.values())
