"""Whom a query waits for."""

from node.base.types import OrgId
from node.ledger.contracts.studies import StudyView
from node.ledger.contracts.training import JobState, JobView


def is_unlisted(study: StudyView, query: JobView) -> bool:
    """Whether a proposed query needs people to approve it. `why_invalid` compares its name with its kind."""
    return query.state is JobState.PROPOSED and query.name not in study.terms.kinds


def is_awaited(query: JobView, org: OrgId) -> bool:
    """Whether the query waits for this member's approval."""
    has_approved = any(approval.org == org for approval in query.approvals)
    return query.state is JobState.PROPOSED and org in query.terms.participants and not has_approved


def needs_person(study: StudyView, query: JobView, org: OrgId) -> bool:
    """Whether the query waits for this member's operator. Its own does too: the person who asked may not approve."""
    return is_awaited(query, org) and is_unlisted(study, query)
