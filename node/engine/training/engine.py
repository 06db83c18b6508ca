"""The training event loop: follows jobs on the ledger, and performs the scheduler's effects.

A single task runs `TrainingEngine.run` and makes all decisions. It leaves the rounds of the current job, and of the
queries that run beside it, to `Rounds`, and the end of a job to `Cleanup`.
After a restart, the engine resumes from the ledger and the files on disk.

An unexpected error makes this member abandon the affected job until the next restart. Nothing else is affected.
"""

import asyncio
import contextlib
from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Mapping
from pathlib import Path
from typing import Any, assert_never

import structlog
from structlog.contextvars import bind_contextvars

from node.base.codec import encode
from node.base.ml.ports import Learner, LearnerError
from node.base.ports import Clock, Entropy, Keyring, Sealer, StateReader, Transport, Writes
from node.base.types import ZERO_DIGEST, Digest, Height, OrgId, PublicKey, Tick, TrainingProgress
from node.core.averaging.round_plan import EGRESS_RULE, FAILED_RULE, PERMISSION_RULE
from node.core.permits.egress import NO_LIMITS, EgressPolicy
from node.core.scheduling import Effect as ScheduleEffect
from node.core.scheduling import (
    EndWork,
    FetchModel,
    JobAbandoned,
    JobFailed,
    JobResumed,
    JobsSeen,
    Loading,
    ModelHeld,
    Scheduler,
    SendPresent,
    WorkOn,
)
from node.core.scheduling import Input as ScheduleInput
from node.engine.capability import Capability
from node.engine.exchange import Fetcher, Served
from node.engine.training.algorithms import ALGORITHMS, Registry
from node.engine.training.all_reduce import AllReduce
from node.engine.training.chained import ChainedSums
from node.engine.training.cleanup import Cleanup
from node.engine.training.consent import Releases, StopOf
from node.engine.training.dispatch import Dispatcher
from node.engine.training.failures import Failures
from node.engine.training.files import MODELS_KEPT, TrainingFiles
from node.engine.training.isolation import JobTasks
from node.engine.training.jobs import OwnJobs
from node.engine.training.loading import STILL_LOADING, Loader
from node.engine.training.missed_rounds import MissedRounds
from node.engine.training.models import Models
from node.engine.training.preprocessing import Preprocessor
from node.engine.training.report import Report
from node.engine.training.results import Results
from node.engine.training.retention import ModelRetention
from node.engine.training.round_data import RunningRound
from node.engine.training.rounds import RoundKey, Rounds
from node.engine.training.secure import JobKeyStore, SecureAggregation
from node.engine.training.serving import Server
from node.engine.training.site import Rows
from node.engine.training.sitting_out import InputChecker, offline_notes, pause_notes
from node.engine.training.starts import StartFiles
from node.engine.training.step import Services
from node.engine.training.trainer import Trainer
from node.ledger.contracts.contract import view
from node.ledger.contracts.training import CONTRACT, JobState, JobView, Late, awaited_by, job

CATCH_UP_MS = 500
"""While catching up, wait for the next block before acting, but at most this long: a peer may lie about its height."""

SubmitCall = Callable[[str, str, bytes], Awaitable[object]]
"""Submits a transaction, given the contract, the method and the encoded payload."""


class TrainingEngine(Capability):
    """Runs one member's training jobs."""

    is_joint_work = True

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
        submit: SubmitCall,
        rows: Rows,
        releases: Releases,
        fetcher: Fetcher,
        on_work_done: Callable[[], None],
        members: Callable[[], Mapping[OrgId, PublicKey]],
        models: Path,
        inputs: Path,
        log: Callable[[str], None],
        chain: Digest = ZERO_DIGEST,
        keyring: Keyring | None = None,
        may_submit: Callable[[], bool] = lambda: True,
        behind: Callable[[], bool] = lambda: False,
        egress: EgressPolicy = NO_LIMITS,
        models_kept: int = MODELS_KEPT,
        algorithms: Registry = ALGORITHMS,
        stop_of: StopOf = lambda _job: None,
        job_log: Callable[[Digest, str], None] = lambda _job, _line: None,
    ) -> None:
        """`on_work_done` is called after each work item, when requests that were refused may now be served.

        - `members` returns the current members with their node keys. `chain` and `keyring` only sign chained sums.
        - `models` and `inputs` are the folders for model files and encrypted updates.
        - `log` receives one-line messages for the operator, and `job_log` those for a job's own log.
        - `behind` returns whether the ledger is catching up, in which case the rounds in its blocks are already over.
        - `stop_of` returns why this member's consent to a job no longer holds.
        """
        self._org = org
        self._state = state
        self._transport = transport
        self._rows = rows
        self._clock = clock
        self._submit = submit
        self._log = log
        self._store = TrainingFiles(models, inputs, sealer, log, models_kept)
        self._running: dict[RoundKey, RunningRound] = {}
        self._scheduler = Scheduler(org)
        self._report = Report(log)
        self._tasks = JobTasks(self._abandon)
        self._loader = Loader(learner.worked_s, self)
        self._stop_of = stop_of
        services = Services(
            org, state, learner, self._store, fetcher, clock, entropy, egress, releases, log, algorithms, job_log
        )
        self._algorithm = services.algorithm
        self._why_forbidden = services.why_forbidden
        self._models = Models(services, self._stay_out)
        self._starts = StartFiles(services, models, self._tasks, on_work_done)
        self._server = Server(org, state, self._store, self._running, self._starts.path, services.algorithm, releases)
        self.sums_log = self._store.sums_log
        self.job_keys = JobKeyStore(inputs, sealer, entropy)
        self._secure = SecureAggregation(services, self.job_keys, self._running)
        trainer = Trainer(services, self._models, self._secure, rows, self._loader, self._report)
        self._chained = ChainedSums(
            services, self._models, trainer, self.job_keys, chain, keyring, members, self._running, on_work_done
        )
        dispatcher = Dispatcher(
            services,
            InputChecker(services, self._models, self._secure),
            Preprocessor(services, self._models, self._starts, self._report, self._chained),
            trainer,
            AllReduce(services, self._models, self._report),
            self._secure,
            self._chained,
        )
        self._retention = ModelRetention(services, self._models)
        self.results = Results(services, self._retention)
        self.failures = Failures()
        self._missed = MissedRounds(org, services.log_job)
        self._schedule: deque[ScheduleInput] = deque()
        self._ready = asyncio.Event()
        self._behind = behind
        self._has_new_block = True
        self._jobs = OwnJobs(org, state)
        self.cleanup = Cleanup(
            services,
            self._jobs,
            self._running,
            models=self._models,
            retention=self._retention,
            loader=self._loader,
            rows=rows,
            on_retired=self._on_retired,
        )
        self._block_ms = clock.now().mono_ms - CATCH_UP_MS
        self._unpermitted_job: Digest | None = None
        """The job whose data this member has lost permission to use."""
        self._was_absent_loading = False
        self._rounds = Rounds(
            services,
            self._running,
            dispatcher=dispatcher,
            retention=self._retention,
            transport=transport,
            tasks=self._tasks,
            report=self._report,
            abandoned=self._jobs.abandoned,
            members=members,
            may_submit=may_submit,
            submit_call=self._submit_call,
            notify_scheduler=self._notify_scheduler,
            stay_out=self._stay_out,
            on_work_done=on_work_done,
            wake=self._ready.set,
        )
        self.crashes = self._rounds.crashes

    def served(self) -> Iterable[Served[Any]]:
        return (*self._server.served(), *self._secure.served(), *self._chained.served())

    def awaited(self, job_view: JobView) -> tuple[OrgId, ...]:
        """The members that an active job waits for. The ledger doesn't know that between two checkpoints."""
        running = self._running.get((job_view.id, job_view.training_round))
        on_ledger = awaited_by(job_view)
        return (running and on_ledger and running.data.awaited) or on_ledger

    def recheck(self) -> None:
        """Ask again whether the jobs may go on. Consent can end without a block."""
        if self._scheduler.running or self._jobs.stops:
            self._has_new_block = True
            self._ready.set()

    def status(self) -> Mapping[str, Any]:
        """This member's training status.

        `loss`, `losses` (by round), `trouble` and `notes` refer to the job `worked_on`. `failing_jobs` maps each active
        job that this member cannot train in to the reason.
        """
        current = self._current_job()
        error = (current and self._rounds.why_sitting_out(current)) or self._report.error
        notes = [
            *self._starts.notes(),
            *self._secure.notes(),
            *(() if current is None else pause_notes(current, self._org)),
            *(() if current is None else offline_notes(current, {self._org, *self._transport.connected()})),
            *([STILL_LOADING] if self._is_absent_loading() else []),
        ]
        worked_on = self._report.worked_on
        failing = self._jobs.failing({} if worked_on is None else {worked_on: error})
        is_everywhere = current is not None and self.failures.is_everywhere(current)
        return self._report.status(current, error, failing, notes) | {"fails_everywhere": is_everywhere}

    def _is_absent_loading(self) -> bool:
        """Whether the current job continues without this member, which is loading its data."""
        current = self._current_job()
        return current is not None and self._org in current.absent and self._loader.is_loading(current.id)

    def on_block(self, height: Height, writes: Writes | None) -> None:
        self._jobs.on_block(writes)
        self._block_ms = self._clock.now().mono_ms
        if self._jobs.is_stale or self._scheduler.running:
            # With a running job, every block matters, because it may end the permission to use the data.
            self._has_new_block = True
            self._ready.set()

    def on_heard(self, peer: OrgId, heard: TrainingProgress) -> None:
        """Record a peer's progress report."""
        self._rounds.on_heard(peer, heard)

    def on_loading(self, job: Digest, is_running: bool) -> None:
        self._notify_scheduler(Loading(job, is_running))

    def on_load_failed(self, job: Digest, error: BaseException) -> None:
        if not isinstance(error, LearnerError):
            self._abandon(job, error)
            return
        self._report.on_data_error(str(error))
        self._notify_scheduler(JobFailed(job))

    async def run(self) -> None:
        """Run until cancelled, then stop all work items and the learner process."""
        try:
            async with asyncio.TaskGroup() as group:
                self._tasks.group = group
                while True:
                    self._process_events()
                    await self._wait()
        finally:
            self._tasks.group = None
            # The supervisor may call `run` again, which then starts from the ledger.
            self._rounds.close_all()
            self._has_new_block = self._jobs.is_stale = True
            await self._loader.stop_all()
            if self._scheduler.current is not None:
                await self.cleanup.release(self._scheduler.current)

    def _process_events(self) -> None:
        if self._has_new_block and not self._catching_up():
            self._has_new_block = False
            if self._jobs.is_stale:
                self._read_jobs()
                # The scheduler still has the old views, by which a resumed job would displace the next one.
                self._follow_consent(may_resume=False)
                self._schedule.append(JobsSeen(tuple(self._jobs.views.values()), self._failing_everywhere()))
                self._log_if_absent_loading()
            else:
                # Any block may end a permission, through another contract or just through its timestamp.
                self._stop_if_unpermitted()
        # Before any round takes a step, so that nothing is sent after a withdrawal.
        self._follow_consent()
        now = self._clock.now()
        if self._scheduler.wake_at is not None and self._scheduler.wake_at <= now.mono_ms:
            self._schedule.append(Tick())
        while self._schedule:
            input_ = self._schedule.popleft()
            for effect in self._scheduler.step(input_, now=now):
                with self._tasks.isolate_errors(effect.job):
                    self._perform_schedule(effect)
            if isinstance(input_, JobsSeen | ModelHeld | JobAbandoned | JobResumed):
                self._rounds.follow_ledger(self._jobs.views, self._scheduler.running)
                self._stop_if_unpermitted()
                for report in self._jobs.self_reports():
                    method = "late" if isinstance(report, Late) else "leave"
                    self._tasks.spawn(report.job, self._submit_call, method, encode(report))
        self._rounds.process(now.mono_ms)

    def _follow_consent(self, *, may_resume: bool = True) -> None:
        """Abandon the jobs to which this member no longer consents, and resume those to which it does again."""
        jobs = self._jobs
        for id_, job_view in jobs.views.items():
            if id_ not in jobs.stops and (id_ in jobs.abandoned or not job_view.active):
                continue
            with self._tasks.isolate_errors(id_):
                stop = self._stop_of(job_view)
                if stop == jobs.stops.get(id_) or (stop is None and not may_resume):
                    continue
                jobs.resume(id_)
                if stop is not None and job_view.active:
                    jobs.stops[id_] = stop
                    self._stay_out(job_view, stop.reason, PERMISSION_RULE)
                else:
                    self._notify_scheduler(JobResumed(id_))

    def _failing_everywhere(self) -> frozenset[Digest]:
        return frozenset(id_ for id_, job_view in self._jobs.views.items() if self.failures.is_everywhere(job_view))

    def _read_jobs(self) -> None:
        """Follow this member's changed jobs: start and free what they need."""
        changed, is_all = self._jobs.read()
        if is_all:
            self._starts.resume(changed)
            for ended in self._retention.ended_exact_jobs():
                self._tasks.spawn(ended.id, self.cleanup.delete_states, ended)
        else:
            self._starts.follow(changed)
        for id_ in self._secure.ended_jobs(changed, is_all=is_all):
            self._tasks.spawn(id_, self._secure.forget, id_)
        for job_view in changed:
            if job_view.study is not None:
                self._follow_query(job_view)
                continue
            if job_view.is_left_out(self._org):
                self._tasks.spawn(job_view.id, self.cleanup.leave, job_view)
            if self._org not in job_view.terms.participants:
                continue
            self.failures.follow(job_view)
            self._missed.follow(view(self._state, CONTRACT), job_view, self._report.round_errors)
            was_running = self._jobs.views.pop(job_view.id, None) is not None
            if job_view.active or job_view.state is JobState.DONE:
                self._jobs.views[job_view.id] = job_view
            if job_view.active and (why := self._why_forbidden(job_view)):
                self._stay_out(job_view, why, EGRESS_RULE)
            if job_view.exact and was_running and not job_view.active:
                self._tasks.spawn(job_view.id, self.cleanup.delete_states, job_view)
            if not job_view.active and (
                was_running or job_view.id in self._jobs.views or job_view.id in self._jobs.abandoned
            ):
                self._tasks.spawn(job_view.id, self.cleanup.retire, job_view)
            if job_view.id != self._scheduler.current and self.cleanup.needs_end(job_view, is_restart=is_all):
                # The job may never have had its turn, but its learner process started when this member approved it.
                self._tasks.spawn(job_view.id, self.cleanup.end, job_view.id)

    def _follow_query(self, query: JobView) -> None:
        if self._org not in query.terms.participants or query.state is JobState.PROPOSED:
            return
        if query.active:
            self._jobs.views[query.id] = query
        else:
            self._jobs.forget(query.id)
            self._tasks.spawn(query.id, self.cleanup.delete_states, query)

    def _stay_out(self, job_view: JobView, why: str, rule: str = FAILED_RULE) -> None:
        """Abandon a job entirely: a member that only withheld its data would stall reducers and report them late.

        An exact job is left with `rule` as the reason. A query gets only `PERMISSION_RULE`, which no row can cause.
        """
        if job_view.active and job_view.id not in self._jobs.abandoned:
            self._jobs.abandoned[job_view.id] = why
            if rule == PERMISSION_RULE and (stop := self._stop_of(job_view)) is not None:
                # A step can notice a withdrawal first. Leaving would then overtake the operator's own call.
                self._jobs.stops[job_view.id] = stop
            if job_view.study is not None and rule == PERMISSION_RULE:
                self._jobs.rules[job_view.id] = rule
            if job_view.exact and job_view.study is None:
                self._jobs.rules[job_view.id] = rule
                if job_view.id == self._report.worked_on:
                    self._report.error = why
            self._log(f"{job_view.name}: {why}")
            self._notify_scheduler(JobAbandoned(job_view.id))

    def _on_retired(self) -> None:
        self._models.keep_only(self._scheduler.running)
        self._has_new_block = True
        self._ready.set()

    def _log_if_absent_loading(self) -> None:
        was_absent, self._was_absent_loading = self._was_absent_loading, self._is_absent_loading()
        if self._was_absent_loading and not was_absent:
            self._log(STILL_LOADING)

    def _catching_up(self) -> bool:
        return self._behind() and self._clock.now().mono_ms < self._block_ms + CATCH_UP_MS

    async def _wait(self) -> None:
        if self._rounds.has_input or self._schedule or (self._has_new_block and not self._catching_up()):
            await asyncio.sleep(0)
            return
        self._ready.clear()
        wake_times = [running.machine.wake_at for running in self._running.values()]
        wake_times += [self._scheduler.wake_at, self._block_ms + CATCH_UP_MS if self._has_new_block else None]
        wake_at = min((at for at in wake_times if at is not None), default=None)
        timeout_s = None if wake_at is None else max(0, wake_at - self._clock.now().mono_ms) / 1000
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await self._ready.wait()

    def _stop_if_unpermitted(self) -> None:
        """If the data may no longer be used, stop training and end the process that holds it."""
        for query in filter(None, map(self._jobs.views.get, self._scheduler.running)):
            if query.study is not None:
                with self._tasks.isolate_errors(query.id):
                    self._leave_if_unpermitted(query)
        current = self._current_job()
        if current is None:
            return
        with self._tasks.isolate_errors(current.id):
            if (why := self._rows.why_not(current)) is not None:
                self._stop_training(current, why)

    def _leave_if_unpermitted(self, query: JobView) -> None:
        try:
            why = self._algorithm(query).why_not()
        except LearnerError as error:
            self._stay_out(query, str(error))
            return
        if why is not None:
            self._stay_out(query, why, PERMISSION_RULE)

    def _stop_training(self, current: JobView, why: str) -> None:
        if current.exact:
            self._stay_out(current, why, PERMISSION_RULE)
            return
        self._rounds.stop_training(current, why)
        if self._unpermitted_job != current.id:
            self._unpermitted_job = current.id
            self._log(f"{current.name}: {why}")
            self._tasks.spawn(current.id, self.cleanup.release, current.id)

    def _current_job(self) -> JobView | None:
        return None if (id_ := self._scheduler.current) is None else self._jobs.views.get(id_)

    def _notify_scheduler(self, input_: ScheduleInput) -> None:
        self._schedule.append(input_)
        self._ready.set()

    def _perform_schedule(self, effect: ScheduleEffect) -> None:
        match effect:
            case WorkOn(job_id):
                if job_id == self._scheduler.current:
                    self._report.begin(job_id)
                    self._models.keep_only(set(self._scheduler.running) - {job_id})
            case EndWork(job_id):
                job_view = job(view(self._state, CONTRACT), job_id)
                if job_view is not None and job_view.study is not None:
                    return
                self._tasks.spawn(job_id, self.cleanup.end, job_id)
                if job_view is not None and not job_view.active:
                    # This member's last update can no longer be requested.
                    self._tasks.spawn(job_id, self._retention.prune, job_view, job_view.training_round + 1)
            case SendPresent(job_id):
                self._rounds.rejoin(job_id)
            case FetchModel(job_id, number, model):
                self._tasks.spawn(job_id, self._fetch_model, job_id, number, model)
            case _:
                assert_never(effect)

    async def _fetch_model(self, job_id: Digest, number: int, model: Digest) -> None:
        bind_contextvars(job=job_id.hex())
        job_view = job(view(self._state, CONTRACT), job_id)
        assert job_view is not None
        await self._retention.fetch_result(job_view, number, model, lambda: self._running.get((job_id, number)))

    async def _submit_call(self, method: str, payload: bytes) -> None:
        await self._submit(CONTRACT, method, payload)

    def _abandon(self, job_id: Digest, error: BaseException) -> None:
        structlog.get_logger().error("training job failed at this member", job=job_id.hex(), exc_info=error)
        if job_id not in self._jobs.views or job_id in self._jobs.abandoned:
            return
        self._jobs.abandoned[job_id] = (
            f"An unexpected {type(error).__name__} stopped this job at this member; the log has the traceback."
            + ("" if self._jobs.views[job_id].exact else " Restart the daemon to try again.")
        )
        if job_id == self._report.worked_on:
            self._report.error = self._jobs.abandoned[job_id]
        self._notify_scheduler(JobAbandoned(job_id))
