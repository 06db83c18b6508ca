"""The event loop of training: follows the jobs on the ledger, starts work, and submits transactions.

One task runs `TrainingEngine.run` and makes all decisions. Each work runs in a task of its own and reports through the
inbox. After a restart the engine continues from the ledger and the files on disk.

An unexpected error ends this member's part in the job that caused it, until the next restart, and nothing else.
"""

import asyncio
import contextlib
import re
from collections import deque
from collections.abc import Awaitable, Callable, Container, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import count
from pathlib import Path
from typing import Any, TypeVarTuple, assert_never

import structlog
from structlog.contextvars import bind_contextvars, bound_contextvars

from node.base.codec import encode
from node.base.metrics import Evaluation
from node.base.ports import Clock, Entropy, Learner, LearnerError, Sealer, StateReader, Transport, Writes
from node.base.types import Digest, Height, OrgId, PeerMessage, Tick, TrainingProgress
from node.core.averaging import (
    Announce,
    AveragingRound,
    BeginWork,
    CancelWork,
    LedgerView,
    MakeModel,
    OwnProgress,
    Prepare,
    RuleError,
    Submit,
    Train,
    Work,
    WorkDone,
    WorkFailed,
    follows,
)
from node.core.averaging import Effect as RoundEffect
from node.core.averaging import Input as RoundInput
from node.core.averaging import PeerProgressed as HeardOf
from node.core.scheduling import Effect as ScheduleEffect
from node.core.scheduling import (
    EndWork,
    FetchModel,
    JobAbandoned,
    JobFailed,
    JobsSeen,
    JobSucceeded,
    Loading,
    ModelHeld,
    Scheduler,
    SendPresent,
    WorkOn,
)
from node.core.scheduling import Input as ScheduleInput
from node.engine.capability import Capability
from node.engine.exchange import Fetcher, Served, Watch
from node.engine.training.egress import NO_LIMITS, EgressPolicy
from node.engine.training.files import MODELS_KEPT, TrainingFiles
from node.engine.training.loading import Loader
from node.engine.training.round_data import RoundData, RunningRound
from node.engine.training.serving import Server
from node.engine.training.work import Rows, Task, Worker
from node.ledger import protocol
from node.ledger.contracts import membership
from node.ledger.contracts.contract import touches, view
from node.ledger.contracts.training import (
    CONTRACT,
    TRAINING,
    JobState,
    JobView,
    Late,
    Phase,
    Present,
    TrainingRound,
    awaited_in,
    changed_jobs,
    job,
    jobs_of,
    newest_jobs,
    training_round,
)

Ts = TypeVarTuple("Ts")

DETAIL_CHARACTERS_MAX = 200
LOSSES_KEPT_MAX = 200
CATCH_UP_MS = 500
"""While this member is behind, it waits for the next block before it acts, but at most this long: a peer may lie about
its height."""
JOBS_LOOKED_AT = 100
"""The newest ones, when a file that several may begin with is about to be deleted."""
DISK_ATTEMPTS = 3
"""After this many failed attempts the operator is told."""
DISK_PAUSE_S = 1.0
DISK_DOUBLINGS_MAX = 8
"""After that the pause doubles each time, up to four minutes: every attempt may fetch data from others again."""
LINGER_DEADLINES = 2
"""A finished job's last sums stay in memory for this many deadlines. Members that are slower fetch the model file."""
STILL_LOADING = "Your data is still loading. Training continues without it, and this member joins when it is ready."

Submitted = Callable[[str, str, bytes], Awaitable[object]]
"""`Submitter.tell`."""
RoundKey = tuple[Digest, int]


class TrainingEngine(Capability):
    """Takes part in training jobs for one member."""

    def __init__(
        self,
        *,
        org: OrgId,
        state: StateReader,
        transport: Transport,
        learner: Learner,
        clock: Clock,
        entropy: Entropy,
        sealer: Sealer,
        submit: Submitted,
        rows: Rows,
        fetcher: Fetcher,
        on_work_done: Callable[[], None],
        members: Callable[[], Container[OrgId]],
        models: Path,
        inputs: Path,
        log: Callable[[str], None],
        behind: Callable[[], bool] = lambda: False,
        egress: EgressPolicy = NO_LIMITS,
        models_kept: int = MODELS_KEPT,
    ) -> None:
        """`behind()` says whether blocks are being caught up with: then what they ask for is over already.

        `models` and `inputs` are folders of this member; `members()` are the network's. After `on_work_done` peers may
        get what was refused before.

        `log` hears what an operator may want to know, a sentence at a time.
        """
        self._org = org
        self._members = members
        self._state = state
        self._transport = transport
        self._learner = learner
        self._rows = rows
        self._clock = clock
        self._submit = submit
        self._log = log
        self._shelf = TrainingFiles(models, inputs, sealer, log, models_kept)
        self._running: dict[RoundKey, RunningRound] = {}
        self._scheduler = Scheduler(org)
        self._on_work_done = on_work_done
        self._server = Server(org, state, self._shelf, self._running, learner.start_of)
        self._loader = Loader(learner.worked_s, self)
        self._worker = Worker(
            org,
            learner,
            self._shelf,
            fetcher,
            clock,
            entropy,
            rows,
            self._loader,
            self._trained,
            self._note,
            self._on_data_error,
            egress,
            log,
        )
        self._inbox: deque[tuple[RoundKey, RoundInput]] = deque()
        self._schedule: deque[ScheduleInput] = deque()
        self._ready = asyncio.Event()
        self._behind = behind
        self._block_came = True
        self._jobs_changed = True
        self._jobs: dict[Digest, JobView] = {}
        """Those that this member trains in or has just finished, as of the last block that wrote there."""
        self._abandoned: dict[Digest, str] = {}
        """The jobs that an unexpected error has ended at this member, with a message."""
        self._excused: dict[Digest, Late] = {}
        """For each of them, how this member last reported itself as late."""
        self._unread: set[Digest] | None = None
        """Jobs that changed since; None: any may have."""
        self._block_ms = clock.now().mono_ms - CATCH_UP_MS
        self._group: asyncio.TaskGroup | None = None
        self._worked_on: Digest | None = None
        self._loss: float | None = None
        self._losses: dict[int, float] = {}
        self._without_right: Digest | None = None
        """The job whose rows this member may not use any more."""
        self._trouble = ""
        self._was_out_loading = False
        self._notes: tuple[str, ...] = ()
        self._progress: dict[OrgId, str] = {}

    def served(self) -> Iterable[Served[Any]]:
        """Statistics, updates, sums and models."""
        return self._server.served()

    def status(self) -> Mapping[str, Any]:
        """Where this member's training stands.

        `loss`, `losses` by training round, `trouble` and `notes` are those of the job `worked_on`. `failing_jobs` has
        the reason for each running job that this member should train in but cannot.
        """
        shown: dict[str, Any] = {
            "job": None,
            "training_round": 0,
            "phase": "idle",
            "progress": {},
            "loss": self._loss,
            "losses": dict(self._losses),
            "trouble": self._trouble,
            "failing_jobs": self._failing_jobs(),
            "notes": [*self._notes, *([STILL_LOADING] if self._is_out_loading() else [])],
            "worked_on": None if self._worked_on is None else self._worked_on.hex(),
        }
        found = self._current_job()
        if found is not None and found.current is not None:
            shown |= {
                "job": found.id.hex(),
                "training_round": min(found.training_round, found.terms.rounds),
                "phase": found.current.phase.name.lower(),
                "progress": dict(self._progress),
            }
        return shown

    def _failing_jobs(self) -> dict[str, str]:
        reasons = ({} if self._worked_on is None else {self._worked_on: self._trouble}) | self._abandoned
        jobs = (one for one in self._jobs.values() if one.active and not one.is_left_out(self._org))
        return {one.id.hex(): reason for one in jobs if (reason := reasons.get(one.id))}

    def _is_out_loading(self) -> bool:
        """Whether the current job continues without this member, which is loading its data."""
        current = self._current_job()
        return current is not None and self._org in current.absent and self._loader.is_loading(current.id)

    def result_path(self, found: JobView) -> Path | None:
        """The file of a job's result so far, if this member holds it."""
        result = found.result
        return None if result is None else self._shelf.find_model(found.id, result.training_round, result.model)

    def figures(self, job_id: Digest) -> Mapping[int, Evaluation]:
        """How good a job's models are on this member's held-out rows, by training round."""
        return self._shelf.figures(job_id)

    def path_of(self, job_id: Digest, training_round: int) -> Path | None:
        """The file of a training round's model, if it is here."""
        path = self._shelf.path(job_id, training_round)
        return path if path.exists() else None

    async def restore_model(self, found: JobView, training_round: int, model: Digest) -> Path:
        """Fetch a training round's model if it is not here. Raises `LearnerError` if nobody has it, `OSError`."""
        nobody = asyncio.get_running_loop().create_future()

        def unobtainable(reason: str) -> None:
            if not nobody.done():
                nobody.set_result(reason)

        watch = Watch(lambda whose: None, lambda detail: None, unobtainable)
        fetching = asyncio.create_task(self._worker.model_file(found, training_round, model, watch))
        try:
            await asyncio.wait({fetching, nobody}, return_when=asyncio.FIRST_COMPLETED)
            if not fetching.done():
                raise LearnerError(
                    f"no participant has the model of training round {training_round}: {nobody.result()}"
                )
            await fetching
        finally:
            fetching.cancel()
            nobody.cancel()
        return self._shelf.path(found.id, training_round)

    async def remove_model(self, job_id: Digest, training_round: int) -> Path:
        """Delete a training round's model from this member's folder, for good. Raises `OSError`."""
        return await asyncio.to_thread(self._shelf.remove, job_id, training_round)

    def on_block(self, height: Height, writes: Writes | None) -> None:
        """Note which jobs the block may have changed."""
        is_upgrade = writes is not None and any(key == protocol.KEY for key, _ in writes.state)
        if writes is None:
            self._unread = None
        elif self._unread is not None:
            self._unread |= changed_jobs(writes).union(self._jobs if is_upgrade else ())
        self._jobs_changed |= is_upgrade or touches(writes, CONTRACT, membership.NAME)
        self._block_ms = self._clock.now().mono_ms
        if self._jobs_changed or self._scheduler.current is not None:
            # Without a job there is no right that a block could end.
            self._block_came = True
            self._ready.set()

    def on_heard(self, peer: OrgId, heard: TrainingProgress) -> None:
        """A peer makes progress."""
        key = (heard.job, heard.training_round)
        if key in self._running:
            self._progress[peer] = heard.detail[:DETAIL_CHARACTERS_MAX]
            self._put(key, HeardOf(peer))

    def on_loading(self, job: Digest, is_running: bool) -> None:
        """See `LoadEvents`."""
        self._tell_scheduler(Loading(job, is_running))

    def on_load_failed(self, job: Digest, error: BaseException) -> None:
        """See `LoadEvents`."""
        if not isinstance(error, LearnerError):
            self._abandon(job, error)
            return
        self._on_data_error(str(error))
        self._tell_scheduler(JobFailed(job))

    async def run(self) -> None:
        """Run until cancelled; then every work has ended and so has the learner's process."""
        try:
            async with asyncio.TaskGroup() as group:
                self._group = group
                while True:
                    self._turn()
                    await self._wait()
        finally:
            self._group = None
            # The supervisor may call `run` again, which then starts from the ledger.
            for key in tuple(self._running):
                self._close(key)
            self._inbox.clear()
            self._block_came = self._jobs_changed = True
            await self._loader.stop_all()
            if self._scheduler.current is not None:
                await self._release(self._scheduler.current)

    def _turn(self) -> None:
        if self._block_came and not self._catching_up():
            self._block_came = False
            if self._jobs_changed:
                self._jobs_changed = False
                self._read_jobs()
                self._schedule.append(JobsSeen(tuple(self._jobs.values())))
                self._log_if_out_loading()
            else:
                # Any block may end a right, by what it writes elsewhere or by its time alone.
                self._stop_without_right()
        now = self._clock.now()
        if self._scheduler.wake_at is not None and self._scheduler.wake_at <= now.mono_ms:
            self._schedule.append(Tick())
        while self._schedule:
            input_ = self._schedule.popleft()
            for effect in self._scheduler.step(input_, now=now):
                with self._contained(effect.job):
                    self._perform_schedule(effect)
            if isinstance(input_, JobsSeen | ModelHeld | JobAbandoned):
                self._follow_ledger()
                self._stop_without_right()
                self._excuse()
        while self._inbox:
            self._step(*self._inbox.popleft())
        for key, running in list(self._running.items()):
            if running.machine.wake_at is not None and running.machine.wake_at <= now.mono_ms:
                self._step(key, Tick())

    def _read_jobs(self) -> None:
        """Read only changed jobs of this member: there can be any number of others."""
        training, unread = view(self._state, CONTRACT), self._unread
        self._unread = set()
        if unread is None:
            self._jobs.clear()
            found = jobs_of(training, self._org)
        else:
            found = [one for id_ in unread if (one := job(training, id_)) is not None]
        for one in found:
            if self._org not in one.terms.participants:
                continue
            was_running = self._jobs.pop(one.id, None) is not None
            if one.active or one.state is JobState.DONE:
                self._jobs[one.id] = one
            if not one.active and (was_running or one.id in self._jobs or one.id in self._abandoned):
                self._spawn(one.id, self._retire, one.id, one.terms.progress_deadline_ms)
            if unread is not None and one.state in (JobState.REFUSED, JobState.WITHDRAWN):
                # The job never began, but its learner did when this member approved.
                self._spawn(one.id, self._release, one.id)

    async def _retire(self, job_id: Digest, deadline_ms: int) -> None:
        """Free all memory of a job that has ended."""
        await asyncio.sleep(LINGER_DEADLINES * deadline_ms / 1000)
        for known in (self._jobs, self._abandoned, self._excused):
            known.pop(job_id, None)
        if self._scheduler.current is None:
            self._worker.forget_model()
        self._block_came = self._jobs_changed = True
        self._ready.set()

    def _log_if_out_loading(self) -> None:
        was_out, self._was_out_loading = self._was_out_loading, self._is_out_loading()
        if self._was_out_loading and not was_out:
            self._log(STILL_LOADING)

    def _catching_up(self) -> bool:
        return self._behind() and self._clock.now().mono_ms < self._block_ms + CATCH_UP_MS

    async def _wait(self) -> None:
        if self._inbox or self._schedule or (self._block_came and not self._catching_up()):
            await asyncio.sleep(0)
            return
        self._ready.clear()
        moments = [running.machine.wake_at for running in self._running.values()]
        moments += [self._scheduler.wake_at, self._block_ms + CATCH_UP_MS if self._block_came else None]
        wake_at = min((at for at in moments if at is not None), default=None)
        timeout_s = None if wake_at is None else max(0, wake_at - self._clock.now().mono_ms) / 1000
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await self._ready.wait()

    def _follow_ledger(self) -> None:
        """Start the current training round, give each running one its record on the ledger, and close finished ones."""
        current = self._current_job()
        wanted: dict[RoundKey, LedgerView] = {}
        if current is not None and current.current is not None:
            with self._contained(current.id):
                wanted[current.id, current.training_round] = self._view_of(current, current.current)
                if (expected := self._expected(current)) is not None:
                    wanted[current.id, current.training_round + 1] = expected
        for id_, number in self._running:
            # The last training round stays: the slower of the others still gather its results.
            found = self._jobs.get(id_)
            if (id_, number) in wanted or found is None or not self._still_useful(found, number):
                continue
            record = training_round(view(self._state, CONTRACT), id_, number)
            if record is not None:
                wanted[id_, number] = self._view_of(found, record)
        for key in [key for key in self._running if key not in wanted]:
            self._close(key)
        for key, seen in sorted(wanted.items(), key=lambda item: item[0]):
            with self._contained(key[0]):
                self._show(key, seen)

    def _show(self, key: RoundKey, seen: LedgerView) -> None:
        """Give a training round its record on the ledger, and start it if it is not running."""
        if key not in self._running:
            self._progress.clear()
            self._running[key] = RunningRound(
                AveragingRound(self._org),
                RoundData(self._shelf, *key, seen.job.leaf_values),
                moved_ms=self._clock.now().mono_ms,
            )
        running = self._running[key]
        if seen.closing is None and (running.view is None or running.view.closing is not None):
            self._spawn(key[0], self._tidy, seen.job, key[1])
        running.view = seen
        self._step(key, seen)
        if seen.round.phase is Phase.CLOSED and running.applied.is_set():
            running.holdings.inputs.clear()

    def _view_of(self, found: JobView, record: TrainingRound) -> LedgerView:
        members = self._members()
        return LedgerView(found, record, frozenset(org for org in record.cohort if org not in members))

    def _expected(self, current: JobView) -> LedgerView | None:
        """The next training round, for which this member trains while the others still fetch the new model."""
        running = self._running.get((current.id, current.training_round))
        if running is None or running.model is None:
            return None
        expected = follows(self._org, current, running.model)
        if expected is None:
            return None
        job = replace(current, training_round=expected.training_round, model=running.model, current=expected)
        return LedgerView(job, expected, closing=current.current)

    def _stop_without_right(self) -> None:
        """The rows may not be used any more: stop at once, and end the process that holds them."""
        current = self._current_job()
        if current is None:
            return
        with self._contained(current.id):
            if (why := self._rows.why_not(current)) is not None:
                self._stop_training(current, why)

    def _stop_training(self, current: JobView, why: str) -> None:
        for key, running in self._running.items():
            for work, task in running.tasks.items():
                if key[0] == current.id and isinstance(work, Train) and not task.done():
                    task.cancel()
                    self._give_up(key, work, why)
        if self._without_right != current.id:
            self._without_right = current.id
            self._log(f"{current.name}: {why}")
            self._spawn(current.id, self._release, current.id)

    async def _release(self, job_id: Digest) -> None:
        await self._loader.stop(job_id)
        await self._learner.close(job_id)
        await self._rows.release(job_id)

    def _still_useful(self, found: JobView, number: int) -> bool:
        if found.id in self._abandoned:
            return False
        if found.active:
            return found.id == self._scheduler.current and found.training_round - 1 <= number <= found.training_round
        # Of a job that failed the training round stays open on the ledger, which takes nothing more for it.
        return number == found.training_round and found.state is JobState.DONE and self._scheduler.current is None

    def _current_job(self) -> JobView | None:
        id_ = self._scheduler.current
        return None if id_ is None else self._jobs.get(id_)

    def _close(self, key: RoundKey) -> None:
        running = self._running.pop(key)
        for task in running.tasks.values():
            task.cancel()
        # A cancelled task's traceback refers to the round: without this, only the garbage collector could free it.
        running.tasks.clear()

    def _tell_scheduler(self, input_: ScheduleInput) -> None:
        self._schedule.append(input_)
        self._ready.set()

    def _put(self, key: RoundKey, input_: RoundInput) -> None:
        self._inbox.append((key, input_))
        self._ready.set()

    def _step(self, key: RoundKey, input_: RoundInput) -> None:
        running = self._running.get(key)
        if running is None or key[0] in self._abandoned:
            return
        # What is logged from here on, also by the work that begins here, carries the job's id.
        with bound_contextvars(job=key[0].hex()), self._contained(key[0]):
            for effect in running.machine.step(input_, now=self._clock.now()):
                self._perform(key, running, effect)

    def _perform(self, key: RoundKey, running: RunningRound, effect: RoundEffect) -> None:
        seen = running.view
        assert seen is not None, "a machine asks for nothing before it has seen the ledger"
        match effect:
            case BeginWork(work):
                task = Task(work, seen.job, seen.round, running, self._watch(key, running, work))
                running.tasks[work] = self._spawn(key[0], self._work, key, task)
            case CancelWork(work):
                running.tasks.pop(work).cancel()
            case Submit(method, payload):
                self._spawn(key[0], self._tell, method, encode(payload, TRAINING.methods[method].payload))
            case Announce(number, detail):
                self._announce(seen.round, TrainingProgress(key[0], number, detail[:DETAIL_CHARACTERS_MAX]))
            case _:
                assert_never(effect)

    def _perform_schedule(self, effect: ScheduleEffect) -> None:
        match effect:
            case WorkOn(job_id):
                self._worked_on, self._loss, self._trouble, self._notes = job_id, None, "", ()
                self._losses.clear()
            case EndWork(job_id):
                self._spawn(job_id, self._release, job_id)
                found = job(view(self._state, CONTRACT), job_id)
                if found is not None and not found.active:
                    # Nobody may ask for this member's last update any more.
                    self._spawn(job_id, self._tidy, found, found.training_round + 1)
            case SendPresent(job_id):
                self._spawn(job_id, self._tell, "present", encode(Present(job_id)))
            case FetchModel(job_id, number, model):
                self._spawn(job_id, self._fetch_model, job_id, number, model)
            case _:
                assert_never(effect)

    def _announce(self, record: TrainingRound, heard: TrainingProgress) -> None:
        self._progress[self._org] = heard.detail
        message = encode(heard, PeerMessage)
        for org in record.cohort:
            if org != self._org:
                self._transport.send(org, message)

    def _watch(self, key: RoundKey, running: RunningRound, work: Work) -> Watch:
        def arrived(whose: OrgId) -> None:
            running.moved_ms = self._clock.now().mono_ms
            self._put(key, HeardOf(whose))
            self._put(key, OwnProgress(f"receiving from {whose}"))

        def waiting(detail: str) -> None:
            self._put(key, OwnProgress(detail))

        def unobtainable(reason: str) -> None:
            self._put(key, WorkFailed(work, reason))

        return Watch(arrived, waiting, unobtainable)

    async def _work(self, key: RoundKey, task: Task) -> None:
        """Perform one work, and report its result or failure to the state machine."""
        previous = self._running.get((key[0], key[1] - 1))
        for attempt in count(1):
            try:
                outcome = await self._worker.perform(task, previous)
                break
            except (LearnerError, RuleError) as error:
                self._give_up(key, task.work, str(error))
                return
            except OSError as error:
                if attempt == DISK_ATTEMPTS:
                    self._give_up(key, task.work, f"the disk refuses: {error}")
                    if isinstance(task.work, Train | Prepare):
                        return
                    # The others may need this member's word, and nothing else begins this work again.
                await asyncio.sleep(_disk_pause_s(attempt))
        if isinstance(task.work, Train) or attempt > DISK_ATTEMPTS:
            self._trouble = ""
        if isinstance(task.work, Train):
            self._schedule.append(JobSucceeded(key[0]))
        if isinstance(task.work, MakeModel | Prepare):
            task.running.applied.set()
        if isinstance(task.work, MakeModel) and isinstance(outcome, bytes):
            task.running.model = Digest(outcome)
            self._schedule.append(ModelHeld(key[0], Digest(outcome)))
        self._put(key, WorkDone(task.work, outcome))
        self._on_work_done()

    def _give_up(self, key: RoundKey, work: Work, reason: str) -> None:
        self._trouble = reason
        name = re.sub("(?!^)(?=[A-Z])", " ", type(work).__name__).lower()
        self._log(f"training round {key[1]}, {name}: {reason}")
        if isinstance(work, Train | Prepare):
            self._schedule.append(JobFailed(key[0]))
        self._put(key, WorkFailed(work, reason))

    async def _fetch_model(self, job_id: Digest, number: int, model: Digest) -> None:
        bind_contextvars(job=job_id.hex())
        found = job(view(self._state, CONTRACT), job_id)
        assert found is not None
        if await asyncio.to_thread(self._shelf.is_removed, job_id, number):
            return
        watch = Watch(lambda whose: None, lambda detail: None, self._log)
        for attempt in count(1):
            try:
                await self._worker.store_model(found, number, model, self._running.get((job_id, number)), watch)
                return
            except (LearnerError, OSError) as error:
                self._log(f"the model of training round {number} is not kept: {error}")
                if isinstance(error, LearnerError):
                    return
            await asyncio.sleep(_disk_pause_s(attempt))

    async def _tidy(self, found: JobView, number: int) -> None:
        """Delete what nobody needs once this training round has begun, or the job has ended with the one before."""
        best = None if found.best is None else found.best.training_round
        try:
            await asyncio.to_thread(self._shelf.forget, found.id, number, best, ended=not found.active)
            start = self._learner.start_of(found.terms.recipe)
            if start is not None and number > 1 and not self._is_to_begin_with(start):
                await asyncio.to_thread(self._shelf.forget_start, start[0])
        except OSError as error:
            self._log(f"old files of training stay on the disk: {error}")

    def _is_to_begin_with(self, start: tuple[Digest, int]) -> bool:
        """Whether a job that has not begun yet needs this file of first parameters."""
        waiting = (JobState.PROPOSED, JobState.PREPARING)
        found = newest_jobs(view(self._state, CONTRACT), JOBS_LOOKED_AT)
        return any(one.state in waiting and self._learner.start_of(one.terms.recipe) == start for one in found)

    async def _tell(self, method: str, payload: bytes) -> None:
        await self._submit(CONTRACT, method, payload)

    def _trained(self, training_round: int, loss: float) -> None:
        self._loss = self._losses[training_round] = loss
        if len(self._losses) > LOSSES_KEPT_MAX:
            del self._losses[next(iter(self._losses))]

    def _note(self, notes: Sequence[str]) -> None:
        self._notes = tuple(notes)
        for note in notes:
            self._log(note)

    def _on_data_error(self, reason: str) -> None:
        if reason and reason != self._trouble:
            self._log(reason)
        self._trouble = reason

    def _spawn(self, job_id: Digest, run: Callable[[*Ts], Awaitable[None]], *args: *Ts) -> "asyncio.Task[None]":
        """Run a part of a job in a task of its own."""

        async def contained() -> None:
            with self._contained(job_id):
                await run(*args)

        assert self._group is not None, "works run while the loop does"
        return self._group.create_task(contained())

    @contextlib.contextmanager
    def _contained(self, job_id: Digest) -> Iterator[None]:
        """Keep an unexpected error in one job from stopping the daemon, and with it consensus."""
        try:
            yield
        except Exception as error:
            self._abandon(job_id, error)

    def _abandon(self, job_id: Digest, error: BaseException) -> None:
        structlog.get_logger().error("training job failed at this member", job=job_id.hex(), exc_info=error)
        if job_id not in self._jobs or job_id in self._abandoned:
            return
        self._abandoned[job_id] = (
            f"An unexpected {type(error).__name__} stopped this job at this member; the log has the traceback. "
            "Restart the daemon to try again."
        )
        if job_id == self._worked_on:
            self._trouble = self._abandoned[job_id]
        self._tell_scheduler(JobAbandoned(job_id))

    def _excuse(self) -> None:
        """Report this member as late in abandoned jobs that wait for it: the others may be too few to do so."""
        for found in (one for one in self._jobs.values() if one.active and one.id in self._abandoned):
            record = found.current
            if record is None or record.phase is Phase.CLOSING or self._org not in awaited_in(record):
                continue
            late = Late(found.id, record.training_round, record.phase, record.attempt, self._org)
            if self._excused.get(found.id) != late:
                self._excused[found.id] = late
                self._spawn(found.id, self._tell, "late", encode(late))


def _disk_pause_s(attempt: int) -> float:
    """How long to wait after this attempt failed, the first being 1."""
    return DISK_PAUSE_S * (1 << min(max(0, attempt - DISK_ATTEMPTS), DISK_DOUBLINGS_MAX))
