"""Finds the jobs that a job waits behind. Members train one job at a time, in the order in which the jobs started."""

from node.edge.rpc import shapes
from node.ledger.contracts.contract import View
from node.ledger.contracts.training import JobState, JobView, jobs_in


class JobQueue:
    """The running jobs, read from the ledger when first needed."""

    def __init__(self, training: View) -> None:
        self._training = training
        self._active: list[JobView] | None = None

    def ahead_of(self, job: JobView) -> list[shapes.JobAhead]:
        """The earlier jobs that occupy participants of a job that has not begun to train, oldest first."""
        if job.state is not JobState.PREPARING:
            return []
        if self._active is None:
            active = jobs_in(self._training, JobState.PREPARING, JobState.TRAINING)
            self._active = sorted(active, key=lambda other: (other.started, other.id))
        return [
            {
                "id": other.id.hex(),
                "name": other.name,
                "training_round": other.shown_round,
                "rounds": other.terms.rounds,
                "members": shared,
            }
            for other in self._active
            if (other.started, other.id) < (job.started, job.id) and (shared := sorted(_busy(job) & _busy(other)))
        ]


def _busy(job: JobView) -> set[str]:
    return {org for org in job.terms.participants if not job.is_left_out(org)}
