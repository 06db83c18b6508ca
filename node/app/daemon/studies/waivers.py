"""Which owners have waived the veto that a study's queries give them over other studies of the same tables.

The journal says which versions are exclusive. The ledger decides that only for a version whose permit is lost, which
it could also hide altogether.
"""

from dataclasses import replace
from functools import lru_cache

from node.analytics.errors import AnalyticsError
from node.analytics.spec.plan import decode_plan
from node.app.consent.entries.approvals import CACHED_MAX, family_of, find_options, has_other_terms, last_permit
from node.app.consent.entries.shown import Shown
from node.base.types import OrgId
from node.core.permits import Journal
from node.ledger.contracts import studies
from node.ledger.contracts.contract import view
from node.ledger.contracts.studies import StudyView
from node.ledger.contracts.studies.store import ancestors


def waiving_owners(shown: Shown, study: StudyView, approved: list[StudyView]) -> set[OrgId]:
    """The owners that accept other studies without them. `approved` has this member's other studies.

    A version that is not exclusive has no queries until all its owners have approved it, and no later one changes that.
    Once it takes effect, its owners also waive what the versions that it replaces gave them.
    """
    if not is_exclusive(study.terms.plan) and not has_other_terms(shown.journal, study):
        return set(study.terms.owners)
    owners: set[OrgId] = set()
    for later in approved:
        if later.origin == study.origin and _waives(shown, later, study):
            owners.update(later.terms.owners)
    return owners


def as_approved(journal: Journal, study: StudyView) -> StudyView:
    """The study with the terms of this member's permit. If the ledger has others, its consents don't count either."""
    if not has_other_terms(journal, study):
        return study
    options = find_options(journal, study.id)
    if options is None or options.study is None:
        return replace(study, allow_without=())
    return replace(study, terms=options.study, allow_without=())


@lru_cache(CACHED_MAX)
def is_exclusive(plan: bytes) -> bool:
    """Whether an encoded plan is exclusive. An invalid one waives nothing."""
    try:
        return decode_plan(plan).exclusive
    except AnalyticsError:
        return True


def _waives(shown: Shown, later: StudyView, earlier: StudyView) -> bool:
    """Whether `later` has replaced `earlier`, and this member's own permit for it says that it is not exclusive."""
    if is_exclusive(later.terms.plan):
        return False
    if any(later.approval_of(owner) is None for owner in later.terms.owners):
        return False
    permit = last_permit(shown.journal, later.id)
    if permit is None or has_other_terms(shown.journal, later):
        return False
    if permit.family != family_of(shown.journal, earlier):
        return False
    return earlier.id in ancestors(view(shown.state, studies.CONTRACT), later.terms)
