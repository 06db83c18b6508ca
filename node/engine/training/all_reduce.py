"""The butterfly all-reduce: fetches and sums ranges of the updates, gathers the sums, and computes the new model."""

import asyncio
from collections.abc import Sequence
from pathlib import Path

from node.base.types import Digest, OrgId
from node.core.averaging import FetchLeaves, FetchResult, Reduce
from node.core.averaging.sum import Layout, Result, Total, reduce_range
from node.core.averaging.sum.masks import Unmasker
from node.core.averaging.types import FinalState
from node.engine.exchange import Watch
from node.engine.training.algorithms.interface import Algorithm
from node.engine.training.heartbeat import Heartbeat
from node.engine.training.models import Model, Models
from node.engine.training.pieces import LeavesPiece, ResultPiece
from node.engine.training.report import Report
from node.engine.training.requests import ResultRequest
from node.engine.training.round_data import RunningRound
from node.engine.training.secure import StoredChunks
from node.engine.training.step import REFUSED_MS, Services, Step, leaves_request, root_of
from node.engine.training.threads import return_freed_memory, to_thread_if_large
from node.ledger.contracts.training import Ending, sums_of
from node.ledger.contracts.training.ranges import by_span


class AllReduce:
    """Runs the work items after the commitments. All methods may raise `LearnerError`, `RuleError` and `OSError`.

    `previous` is always the previous round, if it is still running here.
    """

    def __init__(self, services: Services, models: Models, report: Report) -> None:
        self._services = services
        self._models = models
        self._report = report

    async def fetch_leaves(self, step: Step, work: FetchLeaves, previous: RunningRound | None) -> None:
        """Fetch leaves from their owner, and verify them against its commitment."""
        if previous is not None and previous.applied.is_set():
            # All candidates have the previous round's model by now. Any other member fetches the model file.
            previous.data.reduced.clear()
        layout = await self._layout(step, previous)
        root = root_of(step.record, work.owner)
        data, key = step.running.data, (root, work.start, work.stop)
        if is_new := key not in data.downloads:
            data.downloads[key] = LeavesPiece(leaves_request(step, work), root, layout)
        piece = data.downloads[key]
        # An owner that another member has reported missing has already had its deadline.
        is_accused = any(complaint.member == work.owner for complaint in step.record.missing)
        roles = {(entry.start, entry.stop, entry.reducer, entry.second) for entry in step.record.ranges}
        is_kept = step.job.waits and (work.start, work.stop, work.owner, self._services.org) in roles
        stored = StoredChunks(self._services.store, step, root, work.start, work.stop)
        if not (is_kept and is_new and await stored.restore(piece)):
            await self._services.fetch(step.job, piece, [work.owner], step.watch, REFUSED_MS if is_accused else None)
            if is_kept:
                async with Heartbeat("storing a backup", step.watch, self._services.clock):
                    await stored.write(piece.chunks)
        data.inputs[work.owner, work.start, work.stop] = piece.chunks
        data.downloads.pop(key, None)

    async def reduce(self, step: Step, work: Reduce, previous: RunningRound | None) -> Digest:
        """Aggregate a range, and return the root of its sum."""
        data, org = step.running.data, self._services.org
        layout = await self._layout(step, previous)
        if work.start == work.stop:
            return Result.of(layout, work.start, work.stop, []).root
        span = (work.start, work.stop)
        if span not in data.reduced or data.reduced[span][0] != work.contributors:
            inputs = [await self._leaves(step, layout, owner, work) for owner in work.contributors]
            weights = self._weights(step, work.contributors)
            size = len(inputs) * layout.update_bytes(*span)
            if step.job.aggregation.is_robust:
                # Its memory peaks here, because it reduces several ranges.
                await return_freed_memory(step.job.length)
            async with Heartbeat("summing", step.watch, self._services.clock):
                result = await to_thread_if_large(size, reduce_range, layout, *span, inputs, weights)
                if step.job.waits:
                    await StoredChunks(self._services.store, step, result.root, *span).write(result.chunks)
            data.reduced[span] = (work.contributors, result)
        for (start, stop), entries in by_span(step.record.ranges).items():
            if all(entry.reducer != org for entry in entries):
                self._services.fetcher.ask_early(entries[0].reducer, _result_request(step, start, stop))
        return data.reduced[span][1].root

    async def fetch_result(self, step: Step, work: FetchResult, previous: RunningRound | None) -> None:
        """Fetch the sum of a range, and verify it against the reported root."""
        data, span = step.running.data, (work.start, work.stop)
        data.release_inputs(step.record.candidates)
        piece = ResultPiece(_result_request(step, *span), work.root, await self._layout(step, previous))
        holders = list(dict.fromkeys([work.reducer, work.backup, *self._services.others(step.record.cohort)]))

        def unobtainable(reason: str) -> None:
            data.lost.add(span)
            step.watch.unobtainable(reason)

        watch = Watch(step.watch.arrived, step.watch.waiting, unobtainable)
        is_kept = step.job.waits and any(self._services.org in sum_.holders for sum_ in sums_of(step.record))
        if not (is_kept and await StoredChunks(self._services.store, step, work.root, *span).restore(piece)):
            await self._services.fetch(step.job, piece, holders, watch, REFUSED_MS)
        data.fetched[span] = piece.result
        data.lost.discard(span)

    async def make_model(
        self, step: Step, previous: RunningRound | None, unmasker: Unmasker | None = None
    ) -> Digest | FinalState:
        """Advance the base model by the sum, and store the result. Secure jobs need an `unmasker`.

        The caller must await `step.running.write`, if there is one.
        """
        data = step.running.data
        data.release_inputs(step.record.candidates)
        results = [data.result(entry.start, entry.stop, entry.root) for entry in sums_of(step.record)]
        base, layout = await self._models.base(step, previous)
        earlier = await self._models.history(step, base)
        held = [result for result in results if result is not None]
        total = Total(layout, held, self._weights(step, step.record.candidates), unmasker)
        # Memory peaks here, with the base, the sums and the new model.
        await return_freed_memory(step.job.length)
        algorithm = await self._services.checked_algorithm(step.job)
        async with self._services.making_model("computing the model", step):
            await algorithm.before_advance(base.state)
            model = await asyncio.to_thread(self._advance, algorithm, step, base, total, earlier)
        self._models.latest[step.job.id], step.running.write = model, model.write
        self._report.on_result(step.record.training_round, model.state.notes)
        ending = model.state.ending
        if ending is None:
            return model.digest
        await self._services.releases.record_result(step.job, step.record.training_round, model.digest)
        return FinalState(model.digest, ending is Ending.WITHHELD)

    def _advance(self, algorithm: Algorithm, step: Step, base: Model, total: Total, earlier: Path | None) -> Model:
        state, parts = algorithm.advance_in_parts(base.state, step.record, total, earlier)
        assert len(state.body) <= algorithm.state_bytes_max, "the other members could not download this state"
        assert state.preprocessing == base.state.preprocessing, "`advance` must keep the state's preprocessing"
        return self._models.write(step.job, step.record.training_round, state, parts)

    def _weights(self, step: Step, contributors: Sequence[OrgId]) -> list[int]:
        return list(map(self._services.algorithm(step.job).weight, contributors))

    async def _layout(self, step: Step, previous: RunningRound | None) -> Layout:
        """The leaves of a narrow job and of an exact one depend on the model, which this member may have to await."""
        job, data = step.job, step.running.data
        if not job.exact and not job.aggregation.is_narrow:
            return Layout.of(job)
        # Loading the base state later in the round would evict the next one.
        if data.layout is None:
            data.layout = (await self._models.base(step, previous))[1]
        return data.layout

    async def _leaves(self, step: Step, layout: Layout, owner: OrgId, work: Reduce) -> list[memoryview]:
        if owner != self._services.org:
            return [chunk.values for chunk in step.running.data.inputs[owner, work.start, work.stop]]
        own = await step.running.data.own()
        if own is None or own.root != root_of(step.record, owner):
            raise FileNotFoundError("this member's update is missing from its disk")
        await self._services.releases.release_update(step.job, step.record.training_round, own.root)
        return [own.leaves(start, stop) for start, stop in layout.chunks(work.start, work.stop)]


def _result_request(step: Step, start: int, stop: int) -> ResultRequest:
    return ResultRequest(step.job.id, step.record.training_round, start, stop, 0)
