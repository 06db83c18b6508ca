"""Tracks which participants are online but cannot train, so that a crashing program doesn't look like an outage.

A member whose training fails reports itself late, which every release does. The ledger keeps that report only until the
round's next attempt, so it is remembered here until the member commits. The error's message never leaves the member.
"""

from node.base.types import Digest, OrgId
from node.ledger.contracts.training import JobState, JobView, Phase


class Failures:
    """The failing participants of this member's active jobs."""

    def __init__(self) -> None:
        self._members: dict[Digest, frozenset[OrgId]] = {}

    def follow(self, job: JobView) -> None:
        """Take note of a job's new state."""
        if job.active and (members := self.of(job)):
            self._members[job.id] = frozenset(members)
        else:
            self._members.pop(job.id, None)

    def of(self, job: JobView) -> list[OrgId]:
        """The participants whose last attempt to train failed. For a failed job, those of its last round."""
        record = job.current
        if record is None or not (job.active or job.state is JobState.FAILED):
            return []
        members = set(self._members.get(job.id, ()))
        if record.phase is Phase.COMMITTING:
            members |= {late.member for late in record.lates if late.member == late.by}
        members -= {commitment.org for commitment in record.commitments}
        return sorted(org for org in members if not job.is_left_out(org))

    def is_everywhere(self, job: JobView) -> bool:
        """Whether training fails at every participant, which points to the program."""
        failing = self.of(job)
        return all(org in failing or job.is_left_out(org) for org in job.terms.participants)
