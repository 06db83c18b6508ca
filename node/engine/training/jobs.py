"""Tracks this member's jobs as the ledger changes, and those that it has abandoned."""

from collections.abc import Iterator

from node.base.ports import StateReader, Writes
from node.base.types import Digest, OrgId
from node.core.averaging.round_plan import FAILED_RULE
from node.engine.training.consent import Stop
from node.ledger import protocol
from node.ledger.contracts import membership
from node.ledger.contracts.contract import touches, view
from node.ledger.contracts.training import (
    CONTRACT,
    JobView,
    Late,
    Leave,
    Phase,
    awaited_in,
    changed_jobs,
    job,
    jobs_of,
    open_queries,
)


class OwnJobs:
    """Reads only the jobs that a block has changed, because the ledger may hold any number of others."""

    def __init__(self, org: OrgId, state: StateReader) -> None:
        self._org = org
        self._state = state
        self.views: dict[Digest, JobView] = {}
        """This member's active and recently finished jobs, as of the last block that changed them."""
        self.abandoned: dict[Digest, str] = {}
        """Why each job was abandoned: an unexpected error, a rejected model, or the egress policy."""
        self.rules: dict[Digest, str] = {}
        """What this member publishes when it leaves an abandoned exact job, if not `FAILED_RULE`."""
        self.stops: dict[Digest, Stop] = {}
        """The abandoned jobs that resume if this member consents again."""
        self.is_stale = True
        """Whether a block may have changed a job or the members since the last `read`."""
        self._unread: set[Digest] | None = None
        """Jobs that changed since they were last read; None means that all must be read."""
        self._self_reports: dict[Digest, Late | Leave] = {}
        """The last report that this member submitted about itself, by abandoned job."""

    def on_block(self, writes: Writes | None) -> None:
        """Note which jobs the block may have changed. None stands for any change."""
        is_upgrade = writes is not None and any(key == protocol.KEY for key, _ in writes.state)
        if writes is None:
            self._unread = None
        elif self._unread is not None:
            self._unread |= changed_jobs(writes).union(self.views if is_upgrade else ())
        self.is_stale |= is_upgrade or touches(writes, CONTRACT, membership.NAME)

    def read(self) -> tuple[list[JobView], bool]:
        """Return the changed jobs, and whether they are all of this member's. In that case, `views` is emptied."""
        training, unread = view(self._state, CONTRACT), self._unread
        self._unread, self.is_stale = set(), False
        if unread is None:
            self.views.clear()
            return [*jobs_of(training, self._org), *open_queries(training)], True
        return [job_view for id_ in unread if (job_view := job(training, id_)) is not None], False

    def forget(self, job_id: Digest) -> None:
        """Drop a job that has ended."""
        for by_job in (self.views, self.abandoned, self.rules, self.stops, self._self_reports):
            by_job.pop(job_id, None)
        self.is_stale = True

    def resume(self, job_id: Digest) -> None:
        """Take part in a stopped job again."""
        for by_job in (self.abandoned, self.rules, self.stops, self._self_reports):
            by_job.pop(job_id, None)

    def failing(self, errors: dict[Digest, str]) -> dict[str, str]:
        """Why this member cannot work on each active job that it has abandoned, or that has one of these errors."""
        reasons = errors | self.abandoned
        jobs = (job_view for job_view in self.views.values() if job_view.active and not job_view.is_left_out(self._org))
        jobs = (job_view for job_view in jobs if job_view.study is None)
        return {job_view.id.hex(): reason for job_view in jobs if (reason := reasons.get(job_view.id))}

    def self_reports(self) -> Iterator[Late | Leave]:
        """New `late` reports for abandoned jobs that wait for this member. The others may lack a quorum for them.

        An exact job cannot continue without this member, so it leaves instead.
        """
        for job_view in self.views.values():
            if not job_view.active or job_view.id not in self.abandoned:
                continue
            if (stop := self.stops.get(job_view.id)) is not None and not stop.is_reported:
                continue
            record = job_view.current
            report: Late | Leave
            if stop is not None and stop.rule is not None:
                report = Leave(job_view.id, stop.rule)
            elif job_view.exact:
                report = Leave(job_view.id, self.rules.get(job_view.id, FAILED_RULE))
            elif record is None or record.phase is Phase.CLOSING or self._org not in awaited_in(record):
                continue
            else:
                report = Late(job_view.id, record.training_round, record.phase, record.attempt, self._org)
            if self._self_reports.get(job_view.id) != report:
                self._self_reports[job_view.id] = report
                yield report
