"""Reads what holds a job up at this member. `node.app.jobs.waits` puts it into words."""

from collections.abc import Callable, Container
from dataclasses import dataclass, field
from functools import cached_property

from node.app.consent.entries.approvals import approval_in
from node.app.daemon.vote_first import why_held
from node.app.tasks.allowlist import Programs
from node.base.ports import StateReader
from node.base.types import OrgId
from node.edge.rpc.job_shapes import JobHoldups
from node.learning.spec.job import JobSpec
from node.ledger.contracts.training import JobState, JobView


@dataclass(frozen=True)
class HoldupReader:
    """One member's view, for one reply. That may list hundreds of open jobs, so each fact is read at most once."""

    org: OrgId
    state: StateReader
    programs: Programs
    has_quorum: Callable[[], bool]
    offline: Callable[[], Container[str]]
    _is_allowed: dict[str, bool] = field(default_factory=dict, init=False)
    """By the program's digest."""

    def read(self, job: JobView) -> JobHoldups:
        """These keys of the job's JSON."""
        is_open = job.active or job.state is JobState.PROPOSED
        offline = self._offline if is_open else ()
        return {
            "upgrade_helps": job.active and why_held(self.state) is not None,
            "lacks_quorum": is_open and not self._has_quorum,
            "offline": [org for org in job.terms.participants if org in offline and not job.is_left_out(org)],
            "is_stopping": job.active and job.stops_after is not None,
            "needs_program": self._needs_program(job),
        }

    @cached_property
    def _offline(self) -> Container[str]:
        return self.offline()

    @cached_property
    def _has_quorum(self) -> bool:
        return self.has_quorum()

    def _needs_program(self, job: JobView) -> bool:
        if job.state is not JobState.PROPOSED or self.org not in job.terms.participants:
            return False
        program = JobSpec.of(job).program
        if program is None or approval_in(job, self.org) is not None:
            return False
        digest = program.digest
        if digest not in self._is_allowed:
            self._is_allowed[digest] = self.programs.is_allowed(program)
        return not self._is_allowed[digest]
