"""Passes each work item of a round to the part that runs it.

Each work item is one coroutine that returns its outcome, after syncing its files to disk. Heavy computation runs on
worker threads.
"""

from dataclasses import dataclass
from typing import assert_never

from node.base.types import OrgId
from node.core.averaging import (
    CheckInput,
    FetchLeaves,
    FetchResult,
    FetchStatistics,
    MakeModel,
    Prepare,
    Reduce,
    Train,
    WorkOutcome,
)
from node.core.averaging.shares import UnmaskError
from node.core.averaging.types import Corrupt, FetchShares, Unmask
from node.engine.training.all_reduce import AllReduce
from node.engine.training.preparation import Preparation
from node.engine.training.round_data import RunningRound
from node.engine.training.secure import SecureAggregation
from node.engine.training.sitting_out import InputChecker
from node.engine.training.task import Task
from node.engine.training.trainer import Trainer


@dataclass(frozen=True, slots=True)
class Worker:
    """Runs one member's work items."""

    org: OrgId
    checker: InputChecker
    preparation: Preparation
    trainer: Trainer
    all_reduce: AllReduce
    secure: SecureAggregation

    async def perform(self, task: Task, previous: RunningRound | None) -> WorkOutcome:
        """Run a work item to completion.

        `previous` is the previous round, if it is still running here. Raises `LearnerError`, `RuleError` and `OSError`.
        """
        try:
            return await self._perform(task, previous)
        except UnmaskError as error:
            return Corrupt(str(error))

    async def _perform(self, task: Task, previous: RunningRound | None) -> WorkOutcome:
        match task.work:
            case CheckInput():
                await self.checker.check(task, previous)
            case Train():
                return await self.trainer.train(task, previous)
            case FetchStatistics(owner) if owner == self.org:
                await self.checker.recover_statistics(task)
            case FetchStatistics(owner):
                await self.preparation.fetch_statistics(task, owner)
            case Prepare(candidates):
                return await self.preparation.prepare(task, candidates)
            case FetchLeaves():
                await self.all_reduce.fetch_leaves(task, task.work, previous)
            case FetchShares(owner):
                await self.secure.fetch_shares(task, owner)
            case Reduce():
                return await self.all_reduce.reduce(task, task.work, previous)
            case FetchResult():
                await self.all_reduce.fetch_result(task, task.work, previous)
            case Unmask():
                await self.secure.recover_seeds(task)
            case MakeModel():
                unmasker = self.secure.unmasker(task) if task.job.aggregation.secure else None
                return await self.all_reduce.make_model(task, previous, unmasker)
            case _:
                assert_never(task.work)
        return None
