"""The butterfly all-reduce: fetches and sums ranges of the updates, gathers the sums, and computes the new model."""

import asyncio
from collections.abc import Sequence
from pathlib import Path

from node.base.types import Digest, OrgId
from node.core.averaging import (
    FetchLeaves,
    FetchResult,
    Layout,
    Reduce,
    Result,
    apply_sums,
    flat,
    reduce_range,
)
from node.core.averaging.integers import allocate
from node.core.averaging.masking import Unmasker
from node.engine.exchange import Watch
from node.engine.training.heartbeat import Heartbeat
from node.engine.training.models import Model, Models
from node.engine.training.pieces import LeavesPiece, ResultPiece
from node.engine.training.requests import ResultRequest
from node.engine.training.round_data import RunningRound
from node.engine.training.secure import StoredChunks
from node.engine.training.task import REFUSED_MS, Member, Task, leaves_request, root_of
from node.engine.training.threads import return_freed_memory, to_thread_if_large
from node.ledger.contracts.training import sums_of
from node.ledger.contracts.training.ranges import by_span


class AllReduce:
    """Runs the work items after the commitments. All methods may raise `LearnerError`, `RuleError` and `OSError`.

    `previous` is always the previous round, if it is still running here.
    """

    def __init__(self, member: Member, models: Models) -> None:
        self._member = member
        self._models = models

    async def fetch_leaves(self, task: Task, work: FetchLeaves, previous: RunningRound | None) -> None:
        """Fetch leaves from their owner, and verify them against its commitment."""
        if previous is not None and previous.applied.is_set():
            # All candidates have the previous round's model by now. Any other member fetches the model file.
            previous.data.reduced.clear()
        layout = await self._layout(task, previous)
        root = root_of(task.record, work.owner)
        piece = LeavesPiece(leaves_request(task, work), root, layout)
        # An owner that another member has reported missing has already had its deadline.
        is_accused = any(complaint.member == work.owner for complaint in task.record.missing)
        roles = {(entry.start, entry.stop, entry.reducer, entry.second) for entry in task.record.ranges}
        is_kept = task.job.waits and (work.start, work.stop, work.owner, self._member.org) in roles
        stored = StoredChunks(self._member.store, task, root, work.start, work.stop)
        if not (is_kept and await stored.restore(piece)):
            await self._member.fetch(task.job, piece, [work.owner], task.watch, REFUSED_MS if is_accused else None)
            if is_kept:
                await stored.write(piece.chunks)
        task.running.data.inputs[work.owner, work.start, work.stop] = piece.chunks

    async def reduce(self, task: Task, work: Reduce, previous: RunningRound | None) -> Digest:
        """Aggregate a range, and return the root of its sum."""
        data, org = task.running.data, self._member.org
        layout = await self._layout(task, previous)
        if work.start == work.stop:
            return Result.of(layout, work.start, work.stop, []).root
        span = (work.start, work.stop)
        if span not in data.reduced or data.reduced[span][0] != work.contributors:
            inputs = [await self._leaves(task, layout, owner, work) for owner in work.contributors]
            weights = [task.job.weight(owner) for owner in work.contributors]
            size = len(inputs) * layout.update_bytes(*span)
            if task.job.aggregation.is_robust:
                # With f + 1 ranges to hold and sum, this is when memory peaks.
                await return_freed_memory(task.job.length)
            async with Heartbeat("summing", task.watch, self._member.clock):
                result = await to_thread_if_large(size, reduce_range, layout, *span, inputs, weights)
                if task.job.waits:
                    await StoredChunks(self._member.store, task, result.root, *span).write(result.chunks)
            data.reduced[span] = (work.contributors, result)
        for (start, stop), entries in by_span(task.record.ranges).items():
            if all(entry.reducer != org for entry in entries):
                self._member.fetcher.ask_early(entries[0].reducer, _result_request(task, start, stop))
        return data.reduced[span][1].root

    async def fetch_result(self, task: Task, work: FetchResult, previous: RunningRound | None) -> None:
        """Fetch the sum of a range, and verify it against the reported root."""
        data, span = task.running.data, (work.start, work.stop)
        data.release_inputs(task.record.candidates)
        piece = ResultPiece(_result_request(task, *span), work.root, await self._layout(task, previous))
        holders = list(dict.fromkeys([work.reducer, work.backup, *self._member.others(task.record.cohort)]))

        def unobtainable(reason: str) -> None:
            data.lost.add(span)
            task.watch.unobtainable(reason)

        watch = Watch(task.watch.arrived, task.watch.waiting, unobtainable)
        is_kept = task.job.waits and any(self._member.org in sum_.holders for sum_ in sums_of(task.record))
        if not (is_kept and await StoredChunks(self._member.store, task, work.root, *span).restore(piece)):
            await self._member.fetch(task.job, piece, holders, watch, REFUSED_MS)
        data.fetched[span] = piece.result
        data.lost.discard(span)

    async def make_model(self, task: Task, previous: RunningRound | None, unmasker: Unmasker | None = None) -> Digest:
        """Apply all sums to the base model, and store the result. Secure jobs need an `unmasker`."""
        data = task.running.data
        data.release_inputs(task.record.candidates)
        results = [data.result(entry.start, entry.stop, entry.root) for entry in sums_of(task.record)]
        base, layout = await self._models.base(task, previous)
        earlier = await self._models.previous_base(task)
        held = [result for result in results if result is not None]
        await return_freed_memory(task.job.length)
        model = await asyncio.to_thread(self._store_model, task, layout, base, earlier, held, unmasker)
        self._models.latest = model
        return model.digest

    def _store_model(
        self,
        task: Task,
        layout: Layout,
        base: Model,
        earlier: Path | None,
        results: Sequence[Result],
        unmasker: Unmasker | None,
    ) -> Model:
        job, record, store = task.job, task.record, self._member.store
        parameters = allocate(len(base.parameters))
        if earlier is not None:
            store.read_into(earlier, len(base.header), parameters)
        weights = [job.weight(org) for org in record.candidates]
        old, new = flat(base.parameters), flat(parameters)
        apply_sums(
            layout, old, results, record.exponent, weights, new, has_previous=earlier is not None, unmasker=unmasker
        )
        digest = store.write_model(job.id, record.training_round, base.header, parameters)
        return Model(digest, base.preparation, base.header, parameters)

    async def _layout(self, task: Task, previous: RunningRound | None) -> Layout:
        """The size of an 8-bit job's leaves depends on where the model's buffers are."""
        return (await self._models.base(task, previous))[1] if task.job.aggregation.bits == 8 else Layout.of(task.job)

    async def _leaves(self, task: Task, layout: Layout, owner: OrgId, work: Reduce) -> list[memoryview]:
        if owner != self._member.org:
            return [chunk.values for chunk in task.running.data.inputs[owner, work.start, work.stop]]
        own = await task.running.data.own()
        if own is None or own.root != root_of(task.record, owner):
            raise FileNotFoundError("this member's update is missing from its disk")
        return [own.leaves(start, stop) for start, stop in layout.chunks(work.start, work.stop)]


def _result_request(task: Task, start: int, stop: int) -> ResultRequest:
    return ResultRequest(task.job.id, task.record.training_round, start, stop, 0)
