"""The state machine that schedules one member's training jobs.

- The current job is the active one that started first. Jobs that exclude this member come last, and abandoned jobs are
  skipped.
- The oldest `QUERIES_AT_ONCE_MAX` queries run beside it. All participants run the oldest one, so none waits for ever.
- If the ledger lists this member as absent, it submits `present` to rejoin, but not while it is loading data or backing
  off after a failure. It backs off further if the job fails at every participant, since retries then rarely help.
- When a job is done, its result model is fetched once, unless this member has left the job.
"""

from dataclasses import dataclass
from typing import assert_never

from node.base.types import Digest, Instant, OrgId, Tick
from node.ledger.contracts.training import JobState, JobView

QUERIES_AT_ONCE_MAX = 8
PRESENT_AGAIN_MS = 5_000
"""A `present` transaction that is not on the ledger is submitted again after this long."""
RETRY_FIRST_MS = 1_000
RETRY_MAX_MS = 60_000
"""Bounds of the exponential backoff before this member rejoins a job after a failure."""
RETRY_EVERYWHERE_MAX_MS = 900_000
"""The upper bound while the job fails at every participant."""


@dataclass(frozen=True, slots=True)
class JobsSeen:
    """This member's jobs, as they are on the ledger after the last block."""

    jobs: tuple[JobView, ...]
    failing_everywhere: frozenset[Digest] = frozenset()
    """The jobs in which every participant's last attempt to train failed."""


@dataclass(frozen=True, slots=True)
class JobFailed:
    """This member failed to train, for example because its data cannot be read."""

    job: Digest


@dataclass(frozen=True, slots=True)
class JobSucceeded:
    """This member trained successfully."""

    job: Digest


@dataclass(frozen=True, slots=True)
class JobAbandoned:
    """An unexpected error ended this member's part in the job."""

    job: Digest


@dataclass(frozen=True, slots=True)
class JobResumed:
    """This member may take part in an abandoned job again."""

    job: Digest


@dataclass(frozen=True, slots=True)
class Loading:
    """This member began or finished loading a job's data. It does not rejoin the job meanwhile."""

    job: Digest
    is_running: bool


@dataclass(frozen=True, slots=True)
class ModelHeld:
    """This member has written a job's model to disk."""

    job: Digest
    model: Digest


Input = JobsSeen | JobFailed | JobSucceeded | JobAbandoned | JobResumed | Loading | ModelHeld | Tick


@dataclass(frozen=True, slots=True)
class WorkOn:
    """Take part in this job's training rounds."""

    job: Digest


@dataclass(frozen=True, slots=True)
class EndWork:
    """Stop working on this job and end its learner process."""

    job: Digest


@dataclass(frozen=True, slots=True)
class SendPresent:
    """Submit `present` to rejoin the job."""

    job: Digest


@dataclass(frozen=True, slots=True)
class FetchModel:
    """Fetch a finished job's result from other participants, unless it is already on disk."""

    job: Digest
    training_round: int
    model: Digest


Effect = WorkOn | EndWork | SendPresent | FetchModel


class Scheduler:
    """The scheduler of the member `org`."""

    def __init__(self, org: OrgId) -> None:
        self._org = org
        self._jobs: tuple[JobView, ...] = ()
        self._current: Digest | None = None
        self._running: tuple[Digest, ...] = ()
        self._failures: dict[Digest, int] = {}
        """The number of consecutive local failures, by job."""
        self._failed_ms: dict[Digest, int] = {}
        self._failing_everywhere: frozenset[Digest] = frozenset()
        self._abandoned: set[Digest] = set()
        self._loading: set[Digest] = set()
        self._present_again_ms: dict[Digest, int] = {}
        self._requested: dict[Digest, Digest] = {}  # job -> the model requested or stored
        self._wake_at: int | None = None

    @property
    def wake_at(self) -> int | None:
        """When `Tick` is due, on the monotonic clock."""
        return self._wake_at

    @property
    def current(self) -> Digest | None:
        """The current training job; None if there is none."""
        return self._current

    @property
    def running(self) -> tuple[Digest, ...]:
        """The current job, and the queries that run beside it."""
        return self._running

    def step(self, input_: Input, *, now: Instant) -> list[Effect]:
        """Process one input. The caller performs the effects in order."""
        match input_:
            case JobsSeen(jobs, failing_everywhere):
                self._jobs, self._failing_everywhere = jobs, failing_everywhere
                self._forget_others({job.id for job in jobs})
            case JobFailed(job):
                self._failures[job] = self._failures.get(job, 0) + 1
                self._failed_ms[job] = now.mono_ms
            case JobSucceeded(job):
                self._failures.pop(job, None)
                self._failed_ms.pop(job, None)
            case JobAbandoned(job):
                self._abandoned.add(job)
            case JobResumed(job):
                self._abandoned.discard(job)
            case Loading(job, is_running):
                self._loading = self._loading | {job} if is_running else self._loading - {job}
            case ModelHeld(job, model):
                self._requested[job] = model
            case Tick():
                pass
            case _:
                assert_never(input_)
        return [*self._choose(), *self._rejoin(now.mono_ms), *self._fetch()]

    def _forget_others(self, kept: set[Digest]) -> None:
        self._abandoned &= kept
        for by_job in (self._failures, self._failed_ms, self._present_again_ms, self._requested):
            for job in by_job.keys() - kept:
                del by_job[job]

    def _queue(self) -> list[JobView]:
        """This member's active jobs in scheduling order."""
        active = [job for job in self._jobs if job.active and self._org in job.terms.participants]
        active = [job for job in active if job.id not in self._abandoned]
        return sorted(active, key=lambda job: (job.is_left_out(self._org), job.started, job.id))

    def _choose(self) -> list[Effect]:
        queue = self._queue()
        training = [job.id for job in queue if job.study is None][:1]
        queries = [job.id for job in queue if job.study is not None][:QUERIES_AT_ONCE_MAX]
        before, self._running = self._running, (*training, *queries)
        self._current = training[0] if training else None
        return [
            *(EndWork(job) for job in before if job not in self._running),
            *(WorkOn(job) for job in self._running if job not in before),
        ]

    def _rejoin(self, now_ms: int) -> list[Effect]:
        effects: list[Effect] = []
        wake_times = []
        for job in (job for job in self._jobs if job.id in self._running):
            if self._org not in job.absent:
                self._present_again_ms.pop(job.id, None)
            elif job.id not in self._loading and not job.is_left_out(self._org):
                due_ms = max(self._present_again_ms.get(job.id, now_ms), self._retry_ms(job.id, now_ms))
                if now_ms >= due_ms:
                    due_ms = self._present_again_ms[job.id] = now_ms + PRESENT_AGAIN_MS
                    effects.append(SendPresent(job.id))
                wake_times.append(due_ms)
        self._wake_at = min(wake_times, default=None)
        return effects

    def _retry_ms(self, job: Digest, now_ms: int) -> int:
        if job not in self._failures:
            return now_ms
        limit_ms = RETRY_EVERYWHERE_MAX_MS if job in self._failing_everywhere else RETRY_MAX_MS
        return self._failed_ms[job] + retry_after_ms(self._failures[job], limit_ms)

    def _fetch(self) -> list[Effect]:
        effects: list[Effect] = []
        for job in self._jobs:
            # An exact job is done only once every participant has its result.
            is_done = job.state is JobState.DONE and self._org in job.terms.participants and not job.exact
            result = job.result if is_done and not job.is_left_out(self._org) else None
            if result is not None and self._requested.get(job.id) != result.model:
                self._requested[job.id] = result.model
                effects.append(FetchModel(job.id, result.training_round, result.model))
        return effects


def retry_after_ms(failures: int, limit_ms: int = RETRY_MAX_MS) -> int:
    """The back-off after this many failures in a row."""
    return min(RETRY_FIRST_MS << min(failures - 1, limit_ms.bit_length()), limit_ms)
