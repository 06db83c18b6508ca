"""Asks the gate before anything of a job or query is served. Sums and models contain this member's updates."""

from collections.abc import Callable
from typing import Any, Final, Protocol

from node.app.consent.entries.approvals import terms_of
from node.app.consent.entries.job_permits import job_status, why_not_sent
from node.app.consent.exits.job_gate import JobGate
from node.base.types import Digest, OrgId
from node.core.permits import Kind, Name, Output, Recipient, Refusal
from node.core.permits.status import USABLE, DataStatus
from node.engine.training.access import asker_of
from node.engine.training.consent import StopOf
from node.engine.training.job_cache import cached_query
from node.engine.training.requests import ModelRequest, OptimizerRequest
from node.engine.training.starts import start_digest
from node.learning.spec.job import JobSpec
from node.ledger.contracts import training
from node.ledger.contracts.training import JobState, JobView

_NEVER_STARTED: Final = (JobState.WITHDRAWN, JobState.REFUSED)


class _Request(Protocol):
    @property
    def job(self) -> Digest: ...


class _FileRequest(_Request, Protocol):
    @property
    def file(self) -> Digest: ...


class JobExits:
    """The releases themselves are recorded by `JobGate`. Methods raise `OSError`."""

    def __init__(self, jobs: JobGate, stop_of: StopOf, files_status: Callable[[JobView], DataStatus]) -> None:
        """`stop_of` has the reasons outside the journal, such as a restore. `files_status` is for extra files."""
        self._files_status = files_status
        self._gate = jobs.gate
        self._job = cached_query(jobs.state, training.job)
        self._stop_of = stop_of

    def declared(self) -> dict[str, Callable[[OrgId, Any], Refusal | None]]:
        """What each type of request releases, by its tag."""
        return {
            "StatisticsRequest": self._input,
            "LeavesRequest": self._input,
            "SharesRequest": self._input,
            "ChainRequest": self._input,
            "RevealRequest": self._sum,
            "ResultRequest": self._sum,
            "ModelRequest": self._model,
            "ModelTailRequest": self._model,
            "OptimizerRequest": self._optimizer,
            "PooledScoresRequest": self._sum,
            "JobFileRequest": self._file,
        }

    def _input(self, peer: OrgId, request: _Request) -> Refusal | None:
        job = self._job(request.job)
        # The last round of a job that failed or was stopped stays open on the ledger.
        if job is None or not job.active:
            return Refusal.LEFT
        return self._for_participant(peer, job, Output.INPUT)

    def _sum(self, peer: OrgId, request: _Request) -> Refusal | None:
        job = self._job(request.job)
        return Refusal.NO_PERMIT if job is None else self._for_participant(peer, job, Output.RESULT)

    def _model(self, peer: OrgId, request: ModelRequest) -> Refusal | None:
        if (job := self._job(request.job)) is None:
            return Refusal.NO_PERMIT
        if request.model == start_digest(job):
            return self._start(peer, job)
        if peer == asker_of(job):
            return self._derived(peer, job, Output.RESULT)
        return self._for_participant(peer, job, Output.RESULT)

    def _optimizer(self, peer: OrgId, request: OptimizerRequest) -> Refusal | None:
        if (job := self._job(request.job)) is None:
            return Refusal.NO_PERMIT
        term = job.options.server_optimizer
        if term is not None and (request.training_round, request.state) == (0, term.start):
            return self._start(peer, job)
        return self._for_participant(peer, job, Output.RESULT)

    def _file(self, peer: OrgId, request: _FileRequest) -> Refusal | None:
        if (job := self._job(request.job)) is None:
            return Refusal.NO_PERMIT
        program = JobSpec.of(job).program
        is_source = program is not None and request.file.hex() == program.sha256
        if is_source and job.proposer != self._gate.org:
            # Like the initial model, it leaves under this member's approval of the job.
            return self._start(peer, job)
        # First, so that a forged job cannot test which digests are in the vault.
        if refusal := self._supplied(peer, job, Kind.PROPOSAL):
            return refusal
        if is_source:
            return None
        return self._supplied(peer, job, Kind.PROPOSAL, self._files_status(job))

    def _start(self, peer: OrgId, job: JobView) -> Refusal | None:
        """It predates the job, and the others need it from a proposer that has left."""
        stop = self._stop_of(job)
        if job.state in _NEVER_STARTED or (stop is not None and not stop.is_reported):
            return Refusal.LEFT
        return self._supplied(peer, job, Kind.PROPOSAL if job.proposer == self._gate.org else Kind.JOB)

    def _supplied(self, peer: OrgId, job: JobView, kind: Kind, status: DataStatus = USABLE) -> Refusal | None:
        """A file whose digest is among the job's terms."""
        return self._gate.why_not(self._gate.use(Name.of(kind, job.id), terms_of(job), Output.RESULT, [peer], status))

    def _for_participant(self, peer: OrgId, job: JobView, output: Output) -> Refusal | None:
        """A study's permit also names its analysts, who get only the results of their own queries."""
        if peer not in job.terms.participants:
            return Refusal.OTHER_RECIPIENT
        return self._derived(peer, job, output)

    def _derived(self, peer: OrgId, job: JobView, output: Output) -> Refusal | None:
        if job.is_left_out(self._gate.org) or self._stop_of(job) is not None:
            return Refusal.LEFT
        recipient = Recipient(peer, self._gate.shown_key(peer))
        now_ms = self._gate.clock.now().wall_ms
        status = job_status(self._gate.status_of, job)
        return why_not_sent(self._gate.journal.read(), self._gate.policy, job, output, status, now_ms, (recipient,))
