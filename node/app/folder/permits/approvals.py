"""This member's approvals of jobs and studies, as permits."""

from dataclasses import replace

from node.base.codec import encode
from node.base.crypto import digest
from node.base.types import OrgId
from node.core.permits import Journal, Kind, Name, Permit
from node.ledger.contracts.studies import StudyView
from node.ledger.contracts.training import JobView
from node.ledger.contracts.training.options import named_terms


def name_of(shown: JobView | StudyView) -> Name:
    """The name of the permit for a training job or a version of a study."""
    return Name.of(Kind.STUDY if isinstance(shown, StudyView) else Kind.JOB, shown.id)


def terms_of(shown: JobView | StudyView) -> bytes:
    """The digest of everything about a job or study that an honest ledger never changes after the proposal.

    It cannot cover a study's added levels, which later approvals choose.
    """
    if isinstance(shown, StudyView):
        privacy = b"" if shown.privacy is None else encode(shown.privacy)
        return digest("lepton/permit/study", encode(shown.terms), shown.proposer.encode(), shown.origin, privacy)
    terms = replace(shown.terms, participants=_invited(shown))
    options = map(encode, named_terms(shown.options))
    return digest("lepton/permit/job", encode(terms), shown.proposer.encode(), *options)


def recipients_of(shown: JobView | StudyView) -> tuple[OrgId, ...]:
    """A job's participants, or a study's owners and analysts."""
    if isinstance(shown, StudyView):
        return tuple(sorted({*shown.terms.owners, *shown.terms.analysts}))
    return shown.terms.participants


def job_permit(journal: Journal, org: OrgId, job: JobView, data: tuple[str, ...] = ()) -> Permit:
    """`data` has the selected data set, if any. The caller has compared the privacy cost and unit with the recipe."""
    recipients = journal.recipients(set(recipients_of(job)) - {org})
    limit = job.privacy_cost
    return Permit(name_of(job), job.name, terms_of(job), data, recipients, limit=limit, unit=job.privacy_unit)


def study_permit(journal: Journal, org: OrgId, study: StudyView, data: tuple[str, ...] = ()) -> Permit:
    """`data` has the selected data set, if any. The caller has compared the privacy limit and unit with the plan."""
    permit = Permit(
        name_of(study),
        study.terms.name,
        terms_of(study),
        data,
        journal.recipients(set(recipients_of(study)) - {org}),
        family=family_of(journal, study),
        expires_ms=study.terms.expires_ms,
        quota=study.terms.quota,
    )
    if study.privacy is None:
        return permit
    return replace(permit, limit=study.privacy.limit, unit=study.privacy.unit)


def family_of(journal: Journal, study: StudyView) -> str:
    """What all versions of a study share. The journal comes first, because a new origin would reset the spending."""
    for id_ in filter(None, (study.id, study.terms.amends, study.origin)):
        permit = journal.last(Name.of(Kind.STUDY, id_))
        if permit is not None and permit.family:
            return permit.family
    return study.origin.hex()


def _invited(job: JobView) -> tuple[OrgId, ...]:
    """The proposal's participants, if the job has started without some of them as its terms allow."""
    participants = job.terms.participants
    needed = job.options.start_with
    if needed is None or len(participants) < max(needed, job.terms.minimum):
        return participants
    dropped = [left.org for left in job.left_out if left.org not in participants]
    return tuple(sorted([*participants, *dropped]))
