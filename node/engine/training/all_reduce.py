"""The butterfly all-reduce: fetches and sums ranges of the updates, gathers the sums, and computes the new model."""

import asyncio
from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial

from node.base.types import Digest, OrgId
from node.core.averaging import FetchLeaves, FetchResult, Reduce
from node.core.averaging.sum import Layout, Result, reduce_range
from node.core.averaging.types import FinalState
from node.engine.training.assembly import Assembly
from node.engine.training.file_drafts import is_written_behind
from node.engine.training.heartbeat import Heartbeat
from node.engine.training.models import Model, Models
from node.engine.training.pieces import LeavesPiece, ResultPiece
from node.engine.training.report import Report
from node.engine.training.requests import ResultRequest
from node.engine.training.round_data import RunningRound
from node.engine.training.secure import StoredChunks
from node.engine.training.step import REFUSED_MS, Services, Step, leaves_request, root_of
from node.engine.training.threads import to_thread_if_large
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
            allocator = self._services.store.allocator(layout.length)
            data.downloads[key] = LeavesPiece(leaves_request(step, work), root, layout, allocator)
        piece = data.downloads[key]
        # An owner that another member has reported missing has already had its deadline.
        is_accused = any(complaint.member == work.owner for complaint in step.record.missing)
        roles = {(entry.start, entry.stop, entry.reducer, entry.second) for entry in step.record.ranges}
        is_kept = step.job.waits and (work.start, work.stop, work.owner, self._services.org) in roles
        stored = StoredChunks(self._services.store, step, root, work.start, work.stop)
        fetch = partial(
            self._services.fetch, step.job, piece, [work.owner], step.watch, REFUSED_MS if is_accused else None
        )
        step.watch.progress.restart(layout.update_bytes(work.start, work.stop))
        if not is_kept:
            await fetch()
        elif not (is_new and await stored.restore(piece)):
            with stored.following(piece) as sync:
                await fetch()
                async with Heartbeat("storing a backup", step.watch, self._services.clock):
                    await asyncio.to_thread(sync)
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
            allocator = self._services.store.allocator(layout.length)
            async with Heartbeat("summing", step.watch, self._services.clock):
                step.watch.progress.restart(size)
                counted = [step.watch.progress.counting(leaves) for leaves in inputs]
                result = await to_thread_if_large(size, reduce_range, layout, *span, counted, weights, allocator)
                if step.job.waits:
                    stored = StoredChunks(self._services.store, step, result.root, *span)
                    await asyncio.to_thread(stored.write, result.chunks)
            data.reduced[span] = (work.contributors, result)
        for (start, stop), entries in by_span(step.record.ranges).items():
            if all(entry.reducer != org for entry in entries):
                self._services.fetcher.ask_early(entries[0].reducer, _result_request(step, start, stop))
        return data.reduced[span][1].root

    async def fetch_result(self, step: Step, work: FetchResult, previous: RunningRound | None) -> None:
        """Fetch the sum of a range, and verify it against the reported root."""
        data, span = step.running.data, (work.start, work.stop)
        data.release_inputs(step.record.candidates)
        layout = await self._layout(step, previous)
        allocator = self._services.store.allocator(layout.length)
        piece = ResultPiece(_result_request(step, *span), work.root, layout, allocator)
        if (assembly := await self._early_assembly(step)) is not None:
            piece.on_verified = lambda chunk: assembly.add(chunk, data.seeds)
        step.watch.progress.restart(layout.sum_bytes(*span))
        holders = list(dict.fromkeys([work.reducer, work.backup, *self._services.others(step.record.cohort)]))

        def unobtainable(reason: str) -> None:
            data.lost.add(span)
            step.watch.unobtainable(reason)

        watch = replace(step.watch, unobtainable=unobtainable)
        is_kept = step.job.waits and any(self._services.org in sum_.holders for sum_ in sums_of(step.record))
        if not (is_kept and await StoredChunks(self._services.store, step, work.root, *span).restore(piece)):
            await self._services.fetch(step.job, piece, holders, watch, REFUSED_MS)
        data.fetched[span] = piece.result
        data.lost.discard(span)

    async def make_model(self, step: Step, previous: RunningRound | None) -> Digest | FinalState:
        """Advance the base model by the sum, and store the result. A secure round must have its seeds.

        The caller must await `step.running.write`, if there is one.
        """
        data = step.running.data
        data.release_inputs(step.record.candidates)
        results = data.results(step.record)
        base, _ = await self._models.base(step, previous)
        assembly = await self._assembly(step, base)
        data.assembly = None

        def finish() -> Model:
            return self._models.publish(step, *assembly.finish(results, data.seeds, step.watch.progress))

        async with self._services.making_model("computing the model", step):
            await assembly.algorithm.before_advance(base.state)
            model = await asyncio.to_thread(finish)
        self._models.latest[step.job.id], step.running.write = model, model.write
        self._report.on_result(step.record.training_round, model.state.notes)
        ending = model.state.ending
        if ending is None:
            return model.digest
        await self._services.releases.record_result(step.job, step.record.training_round, model.digest)
        return FinalState(model.digest, ending is Ending.WITHHELD)

    async def _early_assembly(self, step: Step) -> Assembly | None:
        """The assembly of a large model, if this member has all that it needs besides the sums."""
        job = step.job
        if job.exact or not is_written_behind(4 * job.length) or not self._models.has_base(job, step.record):
            return None
        base = self._models.latest[job.id]
        if not await self._models.has_history(step, base):
            return None
        return await self._assembly(step, base)

    async def _assembly(self, step: Step, base: Model) -> Assembly:
        data, record = step.running.data, step.record
        earlier = await self._models.history(step, base)
        algorithm = await self._services.checked_algorithm(step.job)
        if data.assembly is None or not data.assembly.is_for(record):
            data.assembly = Assembly(algorithm, self._services.store, base.state, record, earlier, data.results(record))
        return data.assembly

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

    async def _leaves(self, step: Step, layout: Layout, owner: OrgId, work: Reduce) -> Iterator[memoryview]:
        if owner != self._services.org:
            return (chunk.values for chunk in step.running.data.inputs[owner, work.start, work.stop])
        own = await step.running.data.own()
        if own is None or own.root != root_of(step.record, owner):
            raise FileNotFoundError("this member's update is missing from its disk")
        await self._services.releases.release_update(step.job, step.record.training_round, own.root)
        return (own.leaves(start, stop) for start, stop in layout.chunks(work.start, work.stop))


def _result_request(step: Step, start: int, stop: int) -> ResultRequest:
    return ResultRequest(step.job.id, step.record.training_round, start, stop, 0)
