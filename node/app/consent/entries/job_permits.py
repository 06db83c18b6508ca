"""The permits for this member's own proposals and for unlisted queries, and what jobs and queries ask of the gate."""

from collections.abc import Callable, Iterator
from functools import lru_cache

from node.analytics.errors import AnalyticsError
from node.analytics.spec.recipe import decode_recipe
from node.analytics.spec.validation import Validate
from node.app.consent.entries.approvals import has_other_files, terms_of
from node.app.consent.entries.job_slots import CACHED_JOBS_MAX, permit_name, pin_of
from node.app.consent.entries.shown import Shown
from node.base.types import Digest, OrgId
from node.core.permits import EgressPolicy, Journal, Kind, Name, Output, Permit, Recipient, Refusal, Use, gate
from node.core.permits.slots import EndSlot, PinSlot
from node.core.permits.status import USABLE, Condition, DataStatus, all_of
from node.learning.spec.evaluation import score_values
from node.learning.spec.job import JobSpec
from node.ledger.contracts import studies, training
from node.ledger.contracts.contract import view
from node.ledger.contracts.training import JobState, JobView


def job_status(status_of: Callable[[Name], DataStatus], job: JobView) -> DataStatus:
    """The status of the data that a job or query needs. Once it has ended, its results need none."""
    if not job.active and job.state is not JobState.PROPOSED:
        return USABLE
    names = [permit_name(job)]
    if (validated := validated_id(job)) is not None:
        names.append(Name.of(Kind.JOB, validated))
    status = all_of(map(status_of, names))
    if status.condition is Condition.ENDED and job.active and not job.exact:
        # `ApprovedRows` already refuses the rows. The member must still help to close the open round, because the
        # ledger leaves it out only from the next.
        return USABLE
    return status


def job_use(
    journal: Journal, job: JobView, output: Output, status: DataStatus, recipients: tuple[Recipient, ...] = ()
) -> Use:
    """A query is compared with its study's terms before each input. In between, its pin stands for that."""
    name = permit_name(job)
    if job.study is None:
        return Use(name, terms_of(job), output, status, recipients, job.length)
    permit = journal.last(name)
    return Use(name, b"" if permit is None else permit.terms, output, status, recipients, job.length)


def why_not_job(journal: Journal, policy: EgressPolicy, job: JobView, use: Use, now_ms: int) -> Refusal | None:
    """Like `gate.why_not`, and compares the job with what this member recorded before its first input."""
    if job.study is not None and journal.stop(Name.of(Kind.QUERY, job.id)) is not None:
        return Refusal.STOPPED
    if refusal := gate.why_not(journal, policy, use, now_ms):
        return refusal
    if use.output is Output.INPUT and (refusal := _why_no_input(journal, job)):
        return refusal
    if has_other_files(journal, job):
        return Refusal.OTHER_TERMS
    pin = journal.release(PinSlot(job.id).key)
    if pin is None:
        return None
    if use.output is Output.RESULT and job.study is None:
        # The permit has the terms, and a model doesn't depend on the keys.
        is_same = pin.digest.startswith(job.id)
    else:
        is_same = pin.digest == pin_of(job)
    return None if is_same and pin.permit == use.permit else Refusal.OTHER_TERMS


def _why_no_input(journal: Journal, job: JobView) -> Refusal | None:
    if journal.release(EndSlot(job.id).key) is not None:
        return Refusal.EXPIRED
    spec = JobSpec.of(job)
    if spec.is_evaluation and job.length > score_values(spec.evaluation):
        # The permit covers scores, and nothing that could be an update.
        return Refusal.OTHER_TERMS
    if (validated := validated_id(job)) is not None and (refusal := _why_not_validated(journal, validated)):
        return refusal
    # These get the result, from the others if not from this member.
    if any(map(journal.stop, _member_names((job.proposer, *job.terms.participants)))):
        return Refusal.OTHER_KEY
    return None


@lru_cache(CACHED_JOBS_MAX)
def _member_names(orgs: tuple[OrgId, ...]) -> tuple[Name, ...]:
    """Cached, because each message to each participant needs them all."""
    return tuple(Name.of(Kind.MEMBER, org) for org in orgs)


def _why_not_validated(journal: Journal, id_: Digest) -> Refusal | None:
    """A `validate` query reads the rows of a training job's permit, not those of its study's."""
    name = Name.of(Kind.JOB, id_)
    if journal.stop(name) is not None:
        return Refusal.STOPPED
    permit = journal.last(name)
    if permit is not None and any(journal.budget(data) for data in permit.data):
        return Refusal.NOT_PRIVATE
    return None


def validated_id(job: JobView) -> Digest | None:
    """The training job whose held-out rows a `validate` query reads; None for any other work."""
    if job.study is None or job.name != "validate":
        return None
    try:
        query = decode_recipe(job.terms.recipe)
    except AnalyticsError:
        return None
    return Digest(bytes.fromhex(query.job)) if isinstance(query, Validate) else None


def why_not_sent(
    journal: Journal,
    policy: EgressPolicy,
    job: JobView,
    output: Output,
    status: DataStatus,
    now_ms: int,
    recipients: tuple[Recipient, ...] = (),
) -> Refusal | None:
    """Why nothing that is stored for the job may leave. Only its pin shows that a query belongs to its study."""
    if refusal := why_not_job(journal, policy, job, job_use(journal, job, output, status, recipients), now_ms):
        return refusal
    if job.study is not None and journal.release(PinSlot(job.id).key) is None:
        return Refusal.NO_PERMIT
    return None


def query_permit(shown: Shown, query: JobView) -> Permit:
    """A person's approval of one query."""
    study = shown.journal.last(permit_name(query))
    data = () if study is None else study.data
    recipients = shown.journal.recipients({query.proposer, *query.terms.participants} - {shown.org})
    name = Name.of(Kind.QUERY, query.id)
    return Permit(name, query.name, terms_of(query), data, recipients, requires=(permit_name(query),))


def approved_queries(shown: Shown) -> Iterator[Permit]:
    """The open, unlisted queries that the ledger shows with this member's approval."""
    for query in training.open_queries(view(shown.state, training.CONTRACT)):
        study = None if query.study is None else studies.study(view(shown.state, studies.CONTRACT), query.study)
        has_approved = any(approval.org == shown.org for approval in query.approvals)
        if has_approved and study is not None and query.name not in study.terms.kinds:
            yield query_permit(shown, query)


def proposal(shown: Shown, id_: Digest) -> Iterator[Permit]:
    """The permit for a job that this member has proposed, if it can have files or an initial model."""
    job = training.job(view(shown.state, training.CONTRACT), id_)
    if job is None or job.proposer != shown.org:
        return
    spec = JobSpec.of(job)
    if spec.claims_program or spec.claims_start:
        recipients = shown.journal.recipients(set(job.terms.participants) - {shown.org})
        yield Permit(Name.of(Kind.PROPOSAL, id_), f"files of {job.name}", terms_of(job), recipients=recipients)


def proposals(shown: Shown, *, with_ended: bool = False) -> Iterator[Permit]:
    """Those for its open jobs. The participants of an ended job may still need its program to use the model."""
    states = set(JobState) - {JobState.REFUSED, JobState.WITHDRAWN}
    if not with_ended:
        states -= {JobState.DONE, JobState.FAILED}
    for job in training.jobs_in(view(shown.state, training.CONTRACT), *states):
        if with_ended or job.active or job.state is JobState.PROPOSED:
            yield from proposal(shown, job.id)
