"""The permit to lend this member's machines and disks, and what the journal allows under it.

Leases outlast an offer that was replaced or withdrawn, so its earlier versions count too. A stop ends all of them.
"""

from collections.abc import Iterator
from dataclasses import dataclass, replace

from node.app.consent.entries.shown import Shown
from node.app.text.units import format_amount
from node.base.codec import decode, encode
from node.base.types import Digest, OrgId
from node.core.permits import Journal, Kind, Name, Permit, Refusal
from node.ledger.contracts import resources
from node.ledger.contracts.contract import View, view
from node.ledger.contracts.resources import Amount, Lease, OfferTerms
from node.ledger.state import Readable


@dataclass(frozen=True, slots=True)
class OfferVersion:
    """Terms that this member has offered."""

    terms: OfferTerms
    ended_ms: int | None = None
    """When they were replaced or withdrawn."""

    def is_for(self, org: OrgId) -> bool:
        """Whether that member may borrow under it."""
        return not self.terms.offer.orgs or org in self.terms.offer.orgs

    def allows(self, org: OrgId, leased: Amount) -> bool:
        """Whether that member may hold leases of this total under it."""
        limit = self.terms.per_member
        return self.is_for(org) and (limit is None or not limit.lacking(leased))


@dataclass(frozen=True, slots=True)
class _Share:
    """What one or several leases reserve."""

    amount: Amount
    mbit_s: int

    def fits(self, amount: Amount, mbit_s: int) -> bool:
        is_negative = bool(self.amount.lacking(Amount())) or self.mbit_s < 0
        return not is_negative and not amount.lacking(self.amount) and self.mbit_s <= mbit_s


def offer_name(org: OrgId) -> Name:
    """A member has at most one offer."""
    return Name.of(Kind.OFFER, org)


def shown_terms(state: Readable, org: OrgId) -> OfferTerms | None:
    """The member's offer on the ledger, if it has one."""
    book = view(state, resources.NAME)
    offer = resources.offer(book, org)
    if offer is None:
        return None
    return OfferTerms(offer, resources.offered_bandwidth(book, org), resources.per_member(book, org))


def shown_offers(shown: Shown) -> Iterator[Permit]:
    """That offer as a permit."""
    terms = shown_terms(shown.state, shown.org)
    if terms is not None:
        yield offer_permit(shown, terms)


def offer_permit(shown: Shown, terms: OfferTerms) -> Permit:
    """Its terms are the encoded `OfferTerms`. Without recipients, it is for all members."""
    title = amount_text(terms.offer.total, terms.bandwidth.total_mbit_s)
    if not terms.offer.orgs:
        title += " for all members"
    return Permit(offer_name(shown.org), title, encode(terms), recipients=shown.journal.recipients(terms.offer.orgs))


def offer_versions(journal: Journal, org: OrgId) -> list[OfferVersion]:
    """Those since the last stop, oldest first."""
    versions: list[OfferVersion] = []
    for entry in journal.history(offer_name(org)):
        if versions and versions[-1].ended_ms is None:
            versions[-1] = replace(versions[-1], ended_ms=entry.time_ms)
        if isinstance(entry, Permit):
            versions.append(OfferVersion(decode(OfferTerms, entry.terms)))
        elif not entry.keeps_results:
            versions.clear()
    return versions


def current_terms(journal: Journal, org: OrgId) -> OfferTerms | None:
    """The offer in force, if there is one."""
    return next((version.terms for version in offer_versions(journal, org) if version.ended_ms is None), None)


def why_not_offered(journal: Journal, org: OrgId, borrower: OrgId) -> Refusal | None:
    """Why a member's items may not go on running here, nor their results leave; None if they may."""
    if journal.stop(offer_name(org)) is not None:
        return Refusal.STOPPED
    if not any(version.is_for(borrower) for version in offer_versions(journal, org)):
        return Refusal.NO_PERMIT
    return None


def amount_text(amount: Amount, mbit_s: int) -> str:
    """Such as `2 cores, 4 GB memory`."""
    return format_amount(amount.cpu, amount.memory_mb, amount.gpu, amount.storage_mb, mbit_s)


def uncovered_leases(
    book: View, org: OrgId, versions: list[OfferVersion], now_ms: int
) -> Iterator[tuple[Digest, Lease]]:
    """The leases that no version of the offer allows in addition to the older ones."""
    lent = _Share(Amount(), 0)
    held: dict[OrgId, Amount] = {}
    for id_, lease in sorted(resources.lent(book, org), key=lambda entry: entry[1].since_ms):
        share = _Share(lease.amount, resources.leased_bandwidth(book, id_))
        total = _Share(lent.amount + share.amount, lent.mbit_s + share.mbit_s)
        of_holder = held.get(lease.holder, Amount()) + lease.amount
        allowing = [version for version in versions if version.allows(lease.holder, of_holder)]
        if any(_covers(version, share, total, now_ms) for version in allowing):
            lent = total
            held[lease.holder] = of_holder
        else:
            yield id_, lease


def _covers(version: OfferVersion, share: _Share, total: _Share, now_ms: int) -> bool:
    offer = version.terms.offer
    bandwidth = version.terms.bandwidth
    # A holder may renew its lease for as long as the offer stands, so the length matters only afterwards.
    if version.ended_ms is not None and now_ms >= version.ended_ms + offer.length_ms_max:
        return False
    if not share.mbit_s:
        # Older leases may have bandwidth that this version no longer offers.
        total = replace(total, mbit_s=0)
    return share.fits(offer.most, bandwidth.lease_mbit_s_max) and total.fits(offer.total, bandwidth.total_mbit_s)
