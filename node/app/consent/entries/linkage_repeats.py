"""The permit of `linkage approve --repeat-under`, under which the daemon approves a linkage's repeats. It does no I/O.

It is named after the linkage's terms, so it covers no others. All linkages under it charge one account, which a later
approval of the same terms continues. So its quota is a total that no proposal can renew.
"""

from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Final

from node.app.consent.entries.linkages import Choices, title_of, unfinished
from node.base.codec import decode, encode
from node.base.crypto import digest
from node.base.types import Digest, OrgId, data_owner
from node.core.permits import Entry, Journal, Kind, Name, Permit, gate
from node.core.permits.journal import quota_account
from node.ledger.contracts import agreements
from node.ledger.contracts.contract import view
from node.ledger.contracts.linkages import Terms
from node.ledger.state import Readable

REPEATS_MAX: Final = 1_000
"""Bounds the reviews and journal entries that a proposer can cause under one approval, without using any quota."""
BY_REPEATING: Final = "linkage-approved-as-repeat"
"""The event in the audit trail."""
OPTED_OUT: Final = "persons were excluded from its data since a person approved the repeats"


@dataclass(frozen=True, slots=True)
class Repeats:
    """The options of the permit."""

    agreement: Digest
    until_ms: int
    choices: Choices
    """Those of the person's approval. A repeat has its own version of the source, and counts its own ids."""
    purpose: str
    """That of the approved version of the source."""
    exclusions: int
    """`exclusion_count` at the approval."""


def repeat_name(terms: Terms) -> Name:
    """Linkages with equal terms share one."""
    return Name.of(Kind.REPEAT, digest("lepton/permit/repeat", encode(terms)))


def repeats_of(permit: Permit) -> Repeats:
    """What the person chose."""
    return decode(Repeats, permit.options)


def repeat_permit_of(journal: Journal, linkage: Permit) -> Permit | None:
    """The permit whose quota a linkage shares, unless it was stopped."""
    return journal.permit(Name(Kind.REPEAT, linkage.quota_of))


def exclusion_count(journal: Journal, choices: Choices) -> int:
    """How many opt-outs the source, its ancestors and the linkage's data set have had."""
    source = choices.source.data
    involved = {
        source,
        f"{data_owner(source)}/{choices.name}",
        *(each.data for each in journal.lineage.origins(source)),
    }
    return sum(exclusion.data in involved for exclusion in journal.lineage.exclusions())


def is_paused(journal: Journal, permit: Permit) -> bool:
    """Whether somebody has opted out since the approval. Comparing two runs would show the proposer who."""
    repeats = repeats_of(permit)
    return exclusion_count(journal, repeats.choices) != repeats.exclusions


def why_not_covered(agreement: agreements.Terms, terms: Terms, choices: Choices) -> str | None:
    """Why an agreement is not about this linkage."""
    if not set(terms.parties) <= set(agreement.parties):
        return f"{' and '.join(terms.parties)} are not both parties to the agreement"
    own = [choices.source.data]
    if choices.name:
        own.append(f"{terms.partner}/{choices.name}")
    if set(own).isdisjoint(agreement.data):
        return f"the agreement does not list {' or '.join(own)}"
    return None


def with_repeats(journal: Journal, linkage: Permit, repeats: Repeats) -> Iterator[Entry]:
    """The entries of a person's approval of a linkage and its repeats, with the linkage's permit last."""
    terms = decode(Terms, linkage.terms)
    name = repeat_name(terms)
    title = f"repeats of the {title_of(terms)}"
    permit = replace(linkage, name=name, title=title, options=encode(repeats), expires_ms=repeats.until_ms, quota_of="")
    yield permit
    account = quota_account(permit)
    if quota_account(linkage) != account:
        # The linkage may have run under an approval without repeats.
        yield from journal.raised_to(name, account, journal.total(account) + journal.total(quota_account(linkage)))
    for other in unfinished(journal):
        if other.quota_of == name.subject and other.name != linkage.name:
            yield replace(other, quota=permit.quota)
    yield replace(linkage, quota_of=name.subject)


def under_repeats(linkage: Permit, permit: Permit) -> Permit:
    """The daemon's permit for one repeat. It ends with the person's permit, and with the agreement."""
    agreement = Name.of(Kind.AGREEMENT, repeats_of(permit).agreement)
    return replace(linkage, quota=permit.quota, quota_of=permit.name.subject, requires=(permit.name, agreement))


def why_not_repeated(journal: Journal, state: Readable, org: OrgId, terms: Terms, now_ms: int) -> str | None:
    """Why the daemon may not approve a further linkage with these terms. The ledger can only add reasons."""
    permit = journal.last(repeat_name(terms))
    if permit is None or terms.partner != org:
        return "you have not approved repeats with these terms"
    if (stop := journal.stop(permit.name)) is not None:
        return f"your approval of repeats was stopped: {stop.reason}"
    if gate.why_ended(journal, permit.name, now_ms) is not None:
        return "your approval of repeats has expired with its agreement"
    if is_paused(journal, permit):
        return OPTED_OUT
    if journal.total(quota_account(permit)) >= (permit.quota or 0):
        return f"the total of {permit.quota:,} ids is used up"
    return _why_not_in_force(journal, state, permit, terms, now_ms) or _why_busy(journal, permit)


def _why_not_in_force(journal: Journal, state: Readable, permit: Permit, terms: Terms, now_ms: int) -> str | None:
    repeats = repeats_of(permit)
    name = Name.of(Kind.AGREEMENT, repeats.agreement)
    signed = journal.last(name)
    if signed is None or gate.why_ended(journal, name, now_ms) is not None:
        return f"you have not signed agreement {name.id[:8]}, or it has ended"
    record = agreements.agreement(view(state, agreements.NAME), repeats.agreement)
    if record is None or agreements.why_not_in_force(record, time_ms=now_ms) is not None:
        return f"agreement {name.id[:8]} is not in force"
    return why_not_covered(decode(agreements.Terms, signed.terms), terms, repeats.choices)


def _why_busy(journal: Journal, permit: Permit) -> str | None:
    for other in unfinished(journal):
        if other.quota_of == permit.name.subject:
            return f"linkage {other.name.id[:8]} has not finished"
    linkages = journal.permits(Kind.LINKAGE, stopped=True)
    if sum(permit.name in other.requires and other.time_ms >= permit.time_ms for other in linkages) >= REPEATS_MAX:
        return f"it has approved {REPEATS_MAX:,} repeats already"
    return None
