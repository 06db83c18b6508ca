"""Who may fetch a job's start file, and the statistics, sums, revealed shares and model of a round."""

from node.base.types import OrgId
from node.core.averaging.round_plan import has_left
from node.learning.spec.job import JobSpec
from node.ledger.contracts.training import JobState, JobView, TrainingRound

NOT_A_PARTICIPANT = "only the job's participants may fetch this, once they have approved it"
HAS_LEFT = "a member that has left the job may fetch only the rounds that it took part in"


def has_approved(job: JobView, org: OrgId) -> bool:
    """Whether this member's approval of the job is on the ledger."""
    return any(approval.org == org for approval in job.approvals)


def asker_of(job: JobView) -> OrgId | None:
    """Who gets the result without taking part: a query's analyst, or an evaluation's proposer."""
    return job.proposer if JobSpec.of(job).is_evaluation else job.analyst


def is_intermediate(job: JobView, training_round: int) -> bool:
    """Whether a round's state stays with each member that computed it: it may hold counts that a result withholds."""
    return job.exact and (job.state is not JobState.DONE or training_round != job.training_round)


def why_no_start(job: JobView, org: OrgId, peer: OrgId) -> str | None:
    """Why `org` may not serve `peer` the job's start file; None if it may."""
    if not has_approved(job, peer) or job.is_left_out(peer):
        return NOT_A_PARTICIPANT
    return None if org == job.proposer or has_approved(job, org) else f"{org} takes no part in this job"


def why_no_model(job: JobView | None, record: TrainingRound | None, org: OrgId, peer: OrgId) -> str | None:
    """Like `why_no_access`, for the round's model. A query's final state is all that its analyst may fetch."""
    is_for_analyst = job is not None and peer == asker_of(job) and has_approved(job, org)
    if not is_for_analyst and (why := why_no_access(job, record, org, peer)) is not None:
        return why
    if job is not None and record is not None and is_intermediate(job, record.training_round):
        return "only the final state of an exact job is served"
    return None


def why_no_access(job: JobView | None, record: TrainingRound | None, org: OrgId, peer: OrgId) -> str | None:
    """Why `org` may not serve `peer` anything of this round; None if it may."""
    if job is None or not has_approved(job, peer):
        return NOT_A_PARTICIPANT
    if not has_approved(job, org):
        # Anyone can write the rounds of a job of its own, and name other jobs' models in them.
        return f"{org} takes no part in this job"
    return HAS_LEFT if has_left(job, record, peer) else None
