"""The permit of `study approve --follow`, under which the daemon approves a study's refreshes. It does no I/O."""

from collections.abc import Iterator
from dataclasses import replace

from node.app.consent.entries.approvals import options_of
from node.base.codec import encode
from node.base.crypto import digest
from node.core.permits import Journal, Kind, Name, Permit, Stop
from node.ledger.contracts.about import About
from node.ledger.contracts.studies import StudyTerms


def follow_name(family: str) -> Name:
    """All versions of a study share one."""
    return Name.of(Kind.FOLLOW, "study", family)


def shared_terms(terms: StudyTerms, about: About | None) -> bytes:
    """The digest of what a refresh leaves unchanged, which is everything but the version that it amends."""
    return digest("lepton/permit/follow", encode(replace(terms, amends=None)), encode(about or About()))


def approved_terms(approval: Permit) -> bytes | None:
    """The `shared_terms` of a study's permit; None if it was imported without its ledger."""
    if not approval.options:
        return None
    options = options_of(approval)
    return None if options.study is None else shared_terms(options.study, options.about)


def follow_permit(approval: Permit) -> Permit:
    """The permit to follow the data set of a new approval."""
    terms = approved_terms(approval)
    assert terms is not None, "a new approval has its terms"
    return Permit(
        follow_name(approval.family),
        approval.title,
        terms,
        approval.data,
        approval.recipients,
        family=approval.family,
        expires_ms=approval.expires_ms,
    )


def covers(follow: Permit, approval: Permit) -> bool:
    """Whether an approval has the study, the data set and the terms that are followed."""
    return (approval.family, approval.data, approved_terms(approval)) == (follow.family, follow.data, follow.terms)


def open_approvals(journal: Journal, family: str) -> list[Permit]:
    """The permits of a study's versions that have not ended."""
    return [permit for permit in journal.unfinished() if permit.name.kind is Kind.STUDY and permit.family == family]


def has_lapsed(journal: Journal, follow: Permit) -> bool:
    """Whether all approvals that it covers have ended, as after a withdrawal or an amendment."""
    return not any(covers(follow, approval) for approval in open_approvals(journal, follow.family))


def lapses(journal: Journal) -> Iterator[Stop]:
    """End the following that has lapsed, so that no later approval revives it."""
    for permit in journal.unfinished():
        if permit.name.kind is Kind.FOLLOW and has_lapsed(journal, permit):
            yield Stop(permit.name, "the study has ended, or has other terms or data", keeps_results=True)
