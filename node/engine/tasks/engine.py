"""The capability by which this member has its tasks run, and runs those of others.

Two loops compare the ledger with what is under way here: one for the member as a runner, one for it as an owner. What
they decide is in `node.core.tasks`. Everything follows from the ledger and the shelf, so a restart needs nothing else.
An unexpected error fails the range or the task in which it occurs.
"""

import asyncio
import shutil
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass
from functools import partial
from pathlib import Path
from typing import Any

from node.base.codec import encode
from node.base.ports import Clock, StateReader, Writes
from node.base.types import Digest, Height, OrgId, data_owner
from node.base.work import Resources, WorkEngine, WorkError
from node.core.tasks import Collect, EndRange, Lender, Owner, Pool, RunRange, Submission, Worker, pools, refusals
from node.engine.capability import Capability
from node.engine.exchange import CorruptSources, Fetcher
from node.engine.tasks.collector import Collector
from node.engine.tasks.documents import DocumentError
from node.engine.tasks.errors import contained, internal_error
from node.engine.tasks.inputs import InputStore
from node.engine.tasks.requests import Serving
from node.engine.tasks.runner import DataSets, Leaving, Place, RangeRunner
from node.engine.tasks.store import TaskStore
from node.engine.tasks.summary import Tally, tally_results
from node.ledger.contracts import membership, resources, tasks
from node.ledger.contracts.contract import View, touches, view
from node.ledger.contracts.resources import Amount
from node.ledger.contracts.tasks import RangeId, Task
from node.ledger.system import later_ms

LOOK_S = 1.0
"""How often to look without new blocks, because offers and tasks end by time."""
MEASURE_S = 30.0
SWEEP_S = 3_600.0
ABSENT_S = 5.0
"""How long to wait before a runner that gave no result is asked again."""

Submit = Callable[[str, str, bytes], Awaitable[str]]
"""(contract, method, payload): returns when the transaction is in a block, with the reason if it was refused."""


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
    """Why this member doesn't run the task's program; None if it does."""
    data: DataSets
    leaving: Leaving
    log: Callable[[str], None]


class TaskEngine(Capability):
    """One member's part in tasks and leases."""

    def __init__(self, parts: TaskDependencies) -> None:
        self._parts = parts
        self._org = parts.org
        self._state = parts.state
        self._task_store = TaskStore(parts.folder)
        self._inputs = InputStore(parts.org, self._task_store, parts.fetcher, self._task)
        self._runner = RangeRunner(
            parts.org, parts.work, self._inputs, self._task_store, parts.data, parts.leaving, parts.log
        )
        self._collector = Collector(parts.org, parts.fetcher, self._inputs, self._task_store, self._runner)
        self._reset()
        self._proposed: set[Digest] = set()
        """Own tasks since the last look. One that is empty, or stopped at once, is never seen among the active."""
        self._capacity = Amount()
        self._changed = asyncio.Event()

    def _reset(self) -> None:
        """Forget what was under way: `run` is called again after an error, and finds it on the ledger."""
        self._worker, self._owner, self._lender = Worker(self._org), Owner(self._org), Lender(self._org)
        self._running: dict[RangeId, Pool] = {}
        """The ranges that run, and where."""
        self._tasks: dict[RangeId, asyncio.Task[None]] = {}
        self._shown: dict[Digest, asyncio.Task[None]] = {}
        """Tasks whose program is fetched so that the operator can read it."""
        self._broken: set[Digest] = set()
        """Tasks that are declined because deciding about them raised an error."""

    def served(self) -> Any:
        """See `Capability`."""
        return Serving(self._org, self._state, self._task_store, self._inputs.digests).served()

    def on_block(self, height: Height, writes: Writes | None) -> None:
        """See `Capability`."""
        if touches(writes, tasks.NAME, resources.NAME, membership.NAME):
            for id_ in () if writes is None else tasks.proposed_in(writes):
                if (task := self._task(id_)) is not None and task.owner == self._org:
                    self._proposed.add(id_)
            self._wake()

    def status(self) -> dict[str, Any]:
        """See `Capability`."""
        running = [{"task": place.task.hex(), "start": place.start} for place in sorted(self._running)]
        return {"machines": asdict(self._capacity), "task_ranges": running}

    async def run(self) -> None:
        """See `Capability`."""
        self._reset()
        await asyncio.to_thread(self._task_store.clear_stages)
        await self._measure()
        async with asyncio.TaskGroup() as group:
            group.create_task(self._work(group))
            group.create_task(self._own(group))
            group.create_task(self._clean())
            group.create_task(self._sweep())
            while True:
                await asyncio.sleep(MEASURE_S)
                await self._measure()

    async def _work(self, group: asyncio.TaskGroup) -> None:
        """Take, run and report others' items and own ones; lend machines, and take them back."""
        while True:
            coming, now_ms = self._changed, self._now_ms()
            parts = self._pools(now_ms)
            busy = {part.lease for part in self._running.values() if part.lease is not None}
            calls = self._lender.look(self._state, busy, time_ms=now_ms)
            why_not = partial(self._why_not, group, now_ms)
            for effect in self._worker.look(self._state, parts, why_not, time_ms=now_ms):
                match effect:
                    case RunRange():
                        self._running[effect.place] = effect.part
                        self._tasks[effect.place] = group.create_task(self._run(effect))
                    case EndRange(place):
                        group.create_task(self._end(place))
                    case Submission():
                        calls.append(effect)
            for gone in {pool for pool, _ in self._parts.work.processes()} - {_where(part).pool for part in parts}:
                await self._parts.work.vacate(gone)
            await self._submit(calls)
            await _happens(coming)

    async def _own(self, group: asyncio.TaskGroup) -> None:
        """Collect and judge what others did for this member, and put together what its tasks came to."""
        unfinished = await asyncio.to_thread(self._task_store.unfinished)
        while True:
            coming, now_ms = self._changed, self._now_ms()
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
            for effect in self._owner.look(self._state, own, time_ms=now_ms):
                match effect:
                    case Collect():
                        group.create_task(self._collect(effect, own))
                    case Submission():
                        calls.append(effect)
            await self._submit(calls)
            await _happens(coming)

    async def _clean(self) -> None:
        """Free the memory and the inputs of tasks that are over, also of those that ended while this daemon was down.

        A task is also over when its time has run out, because its owner may never stop it.
        """
        while True:
            stored = await asyncio.to_thread(self._task_store.stored_tasks)
            book, now_ms = view(self._state, tasks.NAME), self._now_ms()
            needed = {place.task for place in self._running}
            needed |= {id_ for id_ in tasks.active(book) if not _is_over(book, id_, now_ms)}
            # The results of an overdue task stay until it ends: its owner may still collect them.
            ended = {id_ for id_ in stored if self._task(id_) is not None and not tasks.is_active(book, id_)}
            self._inputs.retain(needed)
            self._broken &= needed
            for id_ in self._shown.keys() - needed:
                self._shown.pop(id_).cancel()
            for id_ in stored - needed:
                await asyncio.to_thread(self._task_store.forget_task, id_, runs=id_ in ended)
            await asyncio.sleep(LOOK_S)

    async def _sweep(self) -> None:
        """Delete from time to time the inputs of own tasks that have ended, and ranges that nobody waits for."""
        while True:
            unfinished = await asyncio.to_thread(self._task_store.unfinished)
            book = view(self._state, tasks.NAME)
            own = unfinished | set(tasks.active(book, self._org))
            needed = {digest for id_ in own for digest in self._inputs.digests(id_)}
            await asyncio.to_thread(self._task_store.sweep, needed, set(tasks.held(book, self._org)))
            await asyncio.sleep(SWEEP_S)

    async def _run(self, what: RunRange) -> None:
        place, is_own = what.place, what.task.owner == self._org
        try:
            with contained(place.task, self._parts.log) as attempt:
                ended = partial(self._worker.item_ended, place)
                result = await self._runner.run(place, what.count, what.task, _where(what.part), ended)
                if is_own:
                    for failure in await asyncio.to_thread(self._task_store.adopt, place, self._org, what.count):
                        self._owner.tried(place.task, failure)
                self._worker.range_ended(place, result)
            if attempt.has_failed:
                # Not even a failure could be stored. The ledger gives another member's range to somebody else.
                self._worker.range_lost(place)
                if is_own:
                    self._owner.abort(place.task, internal_error(self._org))
            self._wake()
        finally:
            del self._running[place]

    async def _end(self, place: RangeId) -> None:
        """Stop a range if it still runs, and delete what it gave."""
        if (running := self._tasks.pop(place, None)) is not None:
            running.cancel()
            await asyncio.wait((running,))
            # One that was cancelled before it began has not removed itself.
            self._running.pop(place, None)
        await asyncio.to_thread(self._task_store.forget_run, place)
        self._wake()

    async def _collect(self, what: Collect, own: Pool) -> None:
        id_, judgement = what.due.task, None
        with contained(id_, self._parts.log) as attempt:
            book = view(self._state, tasks.NAME)
            task, price_ms = tasks.task(book, id_), tasks.progress(book, id_).item_ms
            assert task is not None, "a result belongs to a task"
            judged = await self._collector.judge(what, task, price_ms, _where(own))
            if judged.is_tried:
                self._owner.tried(id_, judged.broken)
            judgement = judged.judgement
        if attempt.has_failed:
            self._owner.abort(id_, internal_error(self._org))
        elif judgement is None:
            await asyncio.sleep(ABSENT_S)
        self._owner.judged(what.due, judgement)
        self._wake()

    async def _finish(self, id_: Digest) -> None:
        """Combine the results of a task that has ended, and write what it came to."""
        with contained(id_, self._parts.log):
            task = self._task(id_)
            # A member that fetches the chain anew does not know its old tasks yet, and then meets them again.
            if task is None or await asyncio.to_thread(self._task_store.end, id_) is not None:
                return
            tally, value, failure = await self._combine(id_, task)
            book = view(self._state, tasks.NAME)
            progress = tasks.progress(book, id_)
            end = {
                "task": id_.hex(),
                "name": task.terms.name,
                "state": progress.state.name.lower(),
                "why": progress.why,
                "value": value,
                "combining_failed": failure,
                "items": {"all": task.terms.items, "done": tally.done},
                "failures": tally.failures,
                "runners": dict(tally.runners),
                "left_out": dict(refusals(book, id_)),
                "unreproducible": self._task_store.is_unreproducible(id_),
            }
            await asyncio.to_thread(self._task_store.keep_end, id_, end)
            self._parts.log(f"the task {task.terms.name} has ended: {self._task_store.results(id_)}")

    async def _combine(self, id_: Digest, task: Task) -> tuple[Tally, Any, str | None]:
        """What became of the items, and the combined value or why there is none."""
        tally, stage = Tally(), await asyncio.to_thread(self._task_store.new_stage)
        with contained(id_, self._parts.log):
            try:
                values = stage / "values.json"
                tally = await asyncio.to_thread(tally_results, self._task_store.collected(id_), values)
                if task.terms.items and not tally.done:
                    return tally, None, None
                combined = await self._runner.combined(id_, task, values, _where(self._pools(self._now_ms())[0]))
                return tally, combined.value, combined.failure
            except WorkError as error:
                return tally, None, str(error)
            finally:
                await asyncio.to_thread(shutil.rmtree, stage, ignore_errors=True)
        return tally, None, internal_error(self._org)

    async def _submit(self, calls: Sequence[Submission]) -> None:
        """Submit at once, so that one block takes all, and wait for it."""
        refused = await asyncio.gather(
            *(self._parts.submit(call.contract, call.method, encode(call.payload)) for call in calls)
        )
        for call, why in zip(calls, refused, strict=True):
            # What others did in the same block may leave nothing to take or to judge.
            if why and call.method not in ("take", "lend", "judge"):
                self._parts.log(f"{call.method} was refused: {why}")

    def _why_not(self, group: asyncio.TaskGroup, now_ms: int, id_: Digest, task: Task) -> str | None:
        if task.owner == self._org:
            return None
        if id_ not in self._broken:
            with contained(id_, self._parts.log):
                return self._why_declined(group, now_ms, id_, task)
        self._broken.add(id_)
        return internal_error(self._org)

    def _why_declined(self, group: asyncio.TaskGroup, now_ms: int, id_: Digest, task: Task) -> str | None:
        for source in task.terms.sources:
            if data_owner(source.data) == self._org:
                refusal = tasks.why_not_used(self._state, task, source, time_ms=now_ms)
                if refusal is not None:
                    return refusal.reason
        why = self._parts.why_not_allowed(id_, task)
        if why is not None and id_ not in self._shown:
            self._shown[id_] = group.create_task(self._show(id_, task))
        return why

    async def _show(self, id_: Digest, task: Task) -> None:
        """Fetch a program so that the operator can read it, and allow it."""
        with contained(id_, self._parts.log), suppress(DocumentError, CorruptSources):
            await self._inputs.get(id_, task)

    async def _measure(self) -> None:
        """Ask the engine how large the machines are: a cluster may grow, or be out of reach for a while."""
        try:
            found = await self._parts.work.capacity()
        except WorkError as error:
            self._parts.log(f"no items can run now: {error}")
            found = Resources(0, 0)
        self._capacity = Amount(found.cpu, found.memory_bytes >> 20, found.gpu)

    def _pools(self, now_ms: int) -> list[Pool]:
        return pools(self._state, self._org, self._capacity, time_ms=now_ms)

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


def _where(part: Pool) -> Place:
    """The part of the machines, as the engine knows it."""
    name = part.lease.hex() if part.lease is not None else "others" if part.holder is None else "own"
    return Place(name, part.amount)


async def _happens(event: asyncio.Event) -> None:
    """Wait for the event, or a little while."""
    with suppress(TimeoutError):
        async with asyncio.timeout(LOOK_S):
            await event.wait()
