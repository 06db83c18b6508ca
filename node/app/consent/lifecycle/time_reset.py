"""Makes final in the journal what had ended by a ledger's time, before a refounding sets that time back."""

from collections.abc import Iterator
from dataclasses import replace

from node.app.consent.entries.offers import offer_name, offer_versions
from node.app.consent.lifecycle.store import journal_of
from node.app.folder.settings import Folder
from node.base.types import OrgId
from node.core.permits import Entry, Journal, Stop
from node.ledger.refounding.time_reset import EXPIRED


def end_expired(folder: Folder, org: OrgId, *, old_ms: int, new_ms: int) -> None:
    """End the permits that expire between the two times, whatever the successor's state says. Raises `OSError`."""

    def decide(journal: Journal) -> list[Entry]:
        return [*_expiries(journal, old_ms, new_ms), *_without_earlier_offers(journal, org, new_ms)]

    if new_ms < old_ms:
        journal_of(folder).update(decide)


def _expiries(journal: Journal, old_ms: int, new_ms: int) -> Iterator[Stop]:
    for permit in journal.permits():
        if permit.expires_ms is not None and new_ms < permit.expires_ms <= old_ms:
            yield Stop(permit.name, EXPIRED, keeps_results=True)


def _without_earlier_offers(journal: Journal, org: OrgId, new_ms: int) -> Iterator[Entry]:
    """A replaced or withdrawn offer covers leases for a while after its end, which may now be far in the future."""
    versions = offer_versions(journal, org)
    ends_ms = [each.ended_ms + each.terms.offer.length_ms_max for each in versions if each.ended_ms is not None]
    if max(ends_ms, default=0) <= new_ms:
        return
    latest = journal.last(offer_name(org))
    yield Stop(offer_name(org), EXPIRED)
    if latest is not None and versions[-1].ended_ms is None:
        yield replace(latest, time_ms=new_ms)
