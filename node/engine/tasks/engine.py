"""The capability that runs other members' tasks and manages this member's own.

Two loops reconcile the local state with the ledger: one as a runner and lender, one as a task owner. Their decisions
are made in `node.core.tasks`. All state derives from the ledger and the `TaskStore`, so a restart needs no other
recovery. An unexpected error fails only the range or task in which it occurs.
"""

import asyncio
import shutil
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any

from node.base.codec import encode
from node.base.ports import Clock, StateReader, Writes
from node.base.types import Digest, Height, OrgId, data_owner
from node.base.work import WorkEngine, WorkError
from node.core.tasks import Collect, EndRange, Lender, Owner, Pool, RunRange, Submission, Worker, pools, refusals
from node.engine.capability import Capability
from node.engine.exchange import CorruptSources, Fetcher
from node.engine.tasks.capacity import CapacityTracker
from node.engine.tasks.collector import Collector, Verification
from node.engine.tasks.documents import DocumentError
from node.engine.tasks.errors import internal_error, isolate_errors
from node.engine.tasks.inputs import InputStore
from node.engine.tasks.permissions import Permissions
from node.engine.tasks.requests import Serving
from node.engine.tasks.runner import DataSets, PoolSpec, RangeRunner, ReleasePolicy
from node.engine.tasks.store import TaskStore
from node.engine.tasks.summary import Tally, tally_results
from node.ledger.contracts import access, membership, resources, tasks
from node.ledger.contracts.contract import View, touches, view
from node.ledger.contracts.tasks import Due, RangeId, Task
from node.ledger.system import later_ms

POLL_S = 1.0
"""The polling interval without new blocks, because offers and tasks expire."""
MEASURE_S = 3.0
SWEEP_S = 3_600.0
RETRY_S = 5.0
"""The delay before retrying a runner that did not deliver a result."""

Submit = Callable[[str, str, bytes], Awaitable[str]]
"""(contract, method, payload): waits until the transaction is committed, and returns the reason if it was rejected."""


@dataclass(frozen=True, slots=True)
class TaskDependencies:
    """The parts of the member that tasks use."""

    org: OrgId
    state: StateReader
    clock: Clock
    fetcher: Fetcher
    work: WorkEngine
    folder: Path
    submit: Submit
    why_not_allowed: Callable[[Digest, Task], str | None]
    """Returns the reason to decline the task's program, or None to run it."""
    data: DataSets
    leaving: ReleasePolicy
    log: Callable[[str], None]
    why_stopped: Callable[[Digest, Task], str | None] = lambda _id, _task: None
    """Returns why this member's consent no longer holds, for causes that are not on the ledger."""


class TaskEngine(Capability):
    """Runs one member's tasks and leases."""

    def __init__(self, parts: TaskDependencies) -> None:
        self._parts = parts
        self._org = parts.org
        self._state = parts.state
        self._task_store = TaskStore(parts.folder)
        self._inputs = InputStore(parts.org, self._task_store, parts.fetcher, self._task)
        self._permissions = Permissions(parts.org, parts.state, self._now_ms, parts.why_not_allowed, parts.why_stopped)
        self._runner = RangeRunner(
            parts.org,
            parts.work,
            self._inputs,
            self._task_store,
            parts.data,
            self._permissions,
            parts.leaving,
            parts.log,
        )
        self._collector = Collector(parts.org, parts.fetcher, self._inputs, self._task_store, self._runner)
        self._reset()
        self._proposed: set[Digest] = set()
        """Own tasks proposed since the last pass. An empty or immediately stopped one never appears as active."""
        self._capacity = CapacityTracker(parts.work, parts.log)
        self._changed = asyncio.Event()

    def _reset(self) -> None:
        """Clear the in-memory state. `run` is called again after an error and rebuilds it from the ledger."""
        self._worker, self._owner, self._lender = Worker(self._org), Owner(self._org), Lender(self._org)
        self._running: dict[RangeId, Pool] = {}
        """The pool of each running range."""
        self._tasks: dict[RangeId, asyncio.Task[None]] = {}
        self._previews: dict[Digest, asyncio.Task[None]] = {}
        """Tasks whose program is fetched so that the operator can read it."""
        self._broken: set[Digest] = set()
        """Tasks that are declined because deciding about them raised an error."""
        self._unfit: dict[str, str] = {}
        """The waiting tasks whose items the cluster cannot run, with the reasons."""

    def served(self) -> Any:
        return Serving(self._org, self._state, self._task_store, self._inputs.digests, self._permissions).served()

    def on_block(self, height: Height, writes: Writes | None) -> None:
        if touches(writes, tasks.NAME, resources.NAME, membership.NAME):
            for id_ in () if writes is None else tasks.proposed_in(writes):
                if (task := self._task(id_)) is not None and task.owner == self._org:
                    self._proposed.add(id_)
            self._wake()

    def status(self) -> dict[str, Any]:
        running = [{"task": range_id.task.hex(), "start": range_id.start} for range_id in sorted(self._running)]
        return {**self._capacity.status(), "task_ranges": running, "unfit_tasks": dict(self._unfit)}

    async def run(self) -> None:
        self._reset()
        await asyncio.to_thread(self._task_store.clear_stages)
        await self._capacity.refresh()
        async with asyncio.TaskGroup() as group:
            group.create_task(self._runner_loop(group))
            group.create_task(self._owner_loop(group))
            group.create_task(self._clean())
            group.create_task(self._sweep())
            while True:
                await asyncio.sleep(MEASURE_S)
                await self._capacity.refresh()

    async def _runner_loop(self, group: asyncio.TaskGroup) -> None:
        """The runner loop: take, run and report items, and grant and release leases."""
        while True:
            changed, now_ms = self._changed, self._now_ms()
            available = self._pools(now_ms)
            busy = {pool.lease for pool in self._running.values() if pool.lease is not None}
            calls = self._lender.poll(self._state, busy, time_ms=now_ms)
            self._unfit.clear()
            why_not = partial(self._why_not, group, now_ms)
            self._worker.withhold(partial(self._permissions.why_not_sent, was_held=self._task_store.was_held))
            for effect in self._worker.poll(self._state, available, why_not, time_ms=now_ms):
                match effect:
                    case RunRange():
                        self._running[effect.range_id] = effect.pool
                        self._tasks[effect.range_id] = group.create_task(self._run(effect))
                    case EndRange(range_id):
                        group.create_task(self._end(range_id))
                    case Submission():
                        calls.append(effect)
            names = {_pool_spec(pool).name for pool in available}
            for unused_pool in {name for name, _ in self._parts.work.processes()} - names:
                await self._parts.work.vacate(unused_pool)
            await self._submit(calls)
            await _wait_for(changed)

    async def _owner_loop(self, group: asyncio.TaskGroup) -> None:
        """The owner loop: collect and verify results, and finalize tasks that have ended."""
        unfinished = await asyncio.to_thread(self._task_store.unfinished)
        while True:
            changed, now_ms = self._changed, self._now_ms()
            book = view(self._state, tasks.NAME)
            active = set(tasks.active(book, self._org))
            proposed, self._proposed = self._proposed, set()
            for id_ in (active | proposed) - unfinished:
                await asyncio.to_thread(self._task_store.begin, id_)
            for id_ in (unfinished | proposed) - active:
                group.create_task(self._finish(id_))
            unfinished = active
            own = self._pools(now_ms)[0]
            calls = []
            for effect in self._owner.poll(self._state, own, time_ms=now_ms):
                match effect:
                    case Collect():
                        group.create_task(self._collect(effect, own))
                    case Submission():
                        calls.append(effect)
            await self._submit(calls)
            await _wait_for(changed)

    async def _clean(self) -> None:
        """Free the memory and inputs of ended tasks, including those that ended while this daemon was down.

        An expired task counts as ended, because its owner may never stop it.
        """
        while True:
            stored = await asyncio.to_thread(self._task_store.stored_tasks)
            book, now_ms = view(self._state, tasks.NAME), self._now_ms()
            needed = {range_id.task for range_id in self._running}
            needed |= {id_ for id_ in tasks.active(book) if not _is_over(book, id_, now_ms)}
            # The results of an overdue task stay until it ends: its owner may still collect them.
            ended = {id_ for id_ in stored if self._task(id_) is not None and not tasks.is_active(book, id_)}
            self._inputs.retain(needed)
            self._broken &= needed
            for id_ in self._previews.keys() - needed:
                self._previews.pop(id_).cancel()
            for id_ in stored - needed:
                await asyncio.to_thread(self._task_store.forget_task, id_, runs=id_ in ended)
            await asyncio.sleep(POLL_S)

    async def _sweep(self) -> None:
        """Periodically delete the inputs of this member's ended tasks, and results that are no longer needed."""
        while True:
            unfinished = await asyncio.to_thread(self._task_store.unfinished)
            book = view(self._state, tasks.NAME)
            own = unfinished | set(tasks.active(book, self._org))
            needed = {digest for id_ in own for digest in self._inputs.digests(id_)}
            await asyncio.to_thread(self._task_store.sweep, needed, set(tasks.held(book, self._org)))
            await asyncio.sleep(SWEEP_S)

    async def _run(self, effect: RunRange) -> None:
        range_id, is_own = effect.range_id, effect.task.owner == self._org
        try:
            with isolate_errors(range_id.task) as attempt:
                on_item = partial(self._worker.item_ended, range_id)
                result = await self._runner.run(range_id, effect.count, effect.task, _pool_spec(effect.pool), on_item)
                if result is None:
                    await asyncio.to_thread(self._task_store.forget_run, range_id)
                    self._worker.range_suspended(range_id)
                else:
                    if is_own:
                        await self._adopt(range_id, effect.count)
                    self._worker.range_ended(range_id, result)
            if attempt.has_failed:
                # Not even a failure could be stored. The ledger reassigns the range if the task is another member's.
                self._worker.range_lost(range_id)
                if is_own:
                    self._owner.abort(range_id.task, internal_error(self._org))
            self._wake()
        finally:
            del self._running[range_id]

    async def _adopt(self, range_id: RangeId, count: int) -> None:
        for failure in await asyncio.to_thread(self._task_store.adopt, range_id, self._org, count):
            self._owner.record_item(range_id.task, has_failed=failure is not None)

    async def _end(self, range_id: RangeId) -> None:
        """Stop a range if it is still running, and delete its results."""
        if (running := self._tasks.pop(range_id, None)) is not None:
            running.cancel()
            await asyncio.wait((running,))
            # A task that was cancelled before it started has not removed its entry.
            self._running.pop(range_id, None)
        await asyncio.to_thread(self._task_store.forget_run, range_id)
        self._wake()

    async def _collect(self, effect: Collect, own: Pool) -> None:
        id_, is_recorded = effect.due.task, False
        with isolate_errors(id_) as attempt:
            book = view(self._state, tasks.NAME)
            task, price_ms = tasks.task(book, id_), tasks.progress(book, id_).item_ms
            assert task is not None, "a result belongs to a task"
            record = partial(self._record, effect.due)
            is_recorded = await self._collector.verify(effect, task, price_ms, _pool_spec(own), record)
        if is_recorded:
            return
        if attempt.has_failed:
            self._owner.abort(id_, internal_error(self._org))
        else:
            await asyncio.sleep(RETRY_S)
        self._owner.record_verdict(effect.due, None)
        self._wake()

    def _record(self, due: Due, verification: Verification) -> None:
        if verification.was_rerun:
            self._owner.record_item(due.task, has_failed=verification.has_failed)
        self._owner.record_verdict(due, verification.verdict)
        self._wake()

    async def _finish(self, id_: Digest) -> None:
        """Combine the results of a task that has ended, and write result.json."""
        with isolate_errors(id_):
            task = self._task(id_)
            # A member that is resyncing the chain doesn't know its old tasks yet, and later replays them.
            if task is None or await asyncio.to_thread(self._task_store.end, id_) is not None:
                return
            tally, value, failure = await self._combine(id_, task)
            book = view(self._state, tasks.NAME)
            progress = tasks.progress(book, id_)
            left_out = await asyncio.to_thread(self._task_store.with_faults, id_, dict(refusals(book, id_)))
            result = {
                "task": id_.hex(),
                "name": task.terms.name,
                "state": progress.state.name.lower(),
                "why": progress.why,
                "value": value,
                "combining_failed": failure,
                "items": {"all": task.terms.items, "done": tally.done},
                "failures": tally.failures,
                "runners": dict(tally.runners),
                "left_out": left_out,
                "unreproducible": self._task_store.is_unreproducible(id_),
            }
            await asyncio.to_thread(self._task_store.keep_end, id_, result)
            self._parts.log(f"task {task.terms.name} ended; results are in {self._task_store.results(id_)}")

    async def _combine(self, id_: Digest, task: Task) -> tuple[Tally, Any, str | None]:
        """Returns the tally of the items, the combined value, and the failure message if combining failed."""
        tally, stage = Tally(), await asyncio.to_thread(self._task_store.new_stage)
        with isolate_errors(id_):
            try:
                await asyncio.to_thread(self._task_store.forget_rejected, id_)
                values = stage / "values.json"
                tally = await asyncio.to_thread(tally_results, self._task_store.collected(id_), values)
                if task.terms.items and not tally.done:
                    return tally, None, None
                combined = await self._runner.combine(id_, task, values, _pool_spec(self._own_pool()))
                return tally, combined.value, combined.failure
            except WorkError as error:
                return tally, None, str(error)
            finally:
                await asyncio.to_thread(shutil.rmtree, stage, ignore_errors=True)
        return tally, None, internal_error(self._org)

    async def _submit(self, calls: Sequence[Submission]) -> None:
        """Submit the calls concurrently, so that they land in one block, and wait for it."""
        reasons = await asyncio.gather(
            *(self._parts.submit(call.contract, call.method, encode(call.payload)) for call in calls)
        )
        for call, reason in zip(calls, reasons, strict=True):
            # Other transactions in the same block may leave nothing to take, lend or verify.
            if reason and call.method not in ("take", "lend", "judge"):
                self._parts.log(f"the {call.method} transaction was rejected: {reason}")

    def _why_not(self, group: asyncio.TaskGroup, now_ms: int, id_: Digest, task: Task) -> str | None:
        if (why := self._parts.why_stopped(id_, task)) is not None:
            return why
        if (unfit := self._capacity.why_not(task.terms.needs, is_own=task.owner == self._org)) is not None:
            self._unfit[id_.hex()] = unfit
            return unfit
        if task.owner == self._org:
            return None
        if id_ not in self._broken:
            with isolate_errors(id_):
                return self._why_declined(group, now_ms, id_, task)
        self._broken.add(id_)
        return internal_error(self._org)

    def _why_declined(self, group: asyncio.TaskGroup, now_ms: int, id_: Digest, task: Task) -> str | None:
        for source in task.terms.sources:
            if data_owner(source.data) == self._org:
                refusal = tasks.why_not_used(self._state, task, source, time_ms=now_ms)
                if refusal is not None:
                    # The contract's reason for an ended grant of statistics names the operation instead.
                    ended = source.basis and access.grant_refusal(self._state, source.basis, time_ms=now_ms)
                    return f"{source.data}: {ended.reason}" if ended else refusal.reason
        why = self._parts.why_not_allowed(id_, task)
        if why is not None and id_ not in self._previews:
            self._previews[id_] = group.create_task(self._fetch_for_review(id_, task))
        return why

    async def _fetch_for_review(self, id_: Digest, task: Task) -> None:
        """Fetch a program so that the operator can review and approve it."""
        with isolate_errors(id_), suppress(DocumentError, CorruptSources):
            await self._inputs.get(id_, task)

    def _pools(self, now_ms: int) -> list[Pool]:
        return pools(self._state, self._org, self._capacity.total, time_ms=now_ms)

    def _own_pool(self) -> Pool:
        """The pool for `combine`, which runs on a single worker."""
        own = self._pools(self._now_ms())[0]
        return replace(own, amount=self._capacity.for_one_item(own.amount))

    def _task(self, id_: Digest) -> Task | None:
        return tasks.task(view(self._state, tasks.NAME), id_)

    def _now_ms(self) -> int:
        return later_ms(self._state, self._parts.clock.now().wall_ms)

    def _wake(self) -> None:
        self._changed.set()
        self._changed = asyncio.Event()


def _is_over(book: View, id_: Digest, now_ms: int) -> bool:
    task = tasks.task(book, id_)
    return task is None or tasks.why_over(task, tasks.progress(book, id_), now_ms) is not None


def _pool_spec(pool: Pool) -> PoolSpec:
    """The pool's name and size for the work engine."""
    name = pool.lease.hex() if pool.lease is not None else "others" if pool.holder is None else "own"
    return PoolSpec(name, pool.amount)


async def _wait_for(event: asyncio.Event) -> None:
    """Wait for the event, for at most `POLL_S`."""
    with suppress(TimeoutError):
        async with asyncio.timeout(POLL_S):
            await event.wait()
