"""The ledger, with only the offer and the leases that this member's journal permits it to lend.

Tasks, replicas and the traffic shaper read this state, so none of them can lend on the ledger's word alone.
"""

from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Final

from node.app.consent.entries.offers import OfferVersion, current_terms, offer_name, offer_versions, shown_terms
from node.app.consent.lifecycle.store import JournalFile
from node.base.codec import encode
from node.base.ports import Clock, StateReader
from node.base.top_levels import TopLevels
from node.base.types import Digest, OrgId
from node.core.permits import Journal
from node.ledger.contracts import resources
from node.ledger.contracts.contract import View, view
from node.ledger.contracts.resources import Amount, Lease
from node.ledger.overlay import Overlay
from node.ledger.state import Readable

_PREFIX: Final = f"{resources.NAME}/".encode()


@dataclass(frozen=True, slots=True)
class _Share:
    """What one or several leases reserve."""

    amount: Amount
    mbit_s: int

    def fits(self, amount: Amount, mbit_s: int) -> bool:
        is_negative = bool(self.amount.lacking(Amount())) or self.mbit_s < 0
        return not is_negative and not amount.lacking(self.amount) and self.mbit_s <= mbit_s


class LendingState:
    """Implements `StateReader`, but must not be used for proofs. Reading the resources contract raises `OSError`."""

    def __init__(self, org: OrgId, state: StateReader, journal: JournalFile, clock: Clock) -> None:
        self._org = org
        self._state = state
        self._journal = journal
        self._clock = clock
        self._permitted: tuple[object, Readable] | None = None

    @property
    def revision(self) -> object:
        return self._state.revision

    @property
    def top_levels(self) -> TopLevels:
        return self._state.top_levels

    def page(self, number: int) -> bytes | None:
        return self._state.page(number)

    def get(self, key: bytes) -> bytes | None:
        return self._state_for(key).get(key)

    def scan(self, prefix: bytes) -> Iterator[tuple[bytes, bytes]]:
        return self._state_for(prefix).scan(prefix)

    def _state_for(self, key: bytes) -> Readable:
        if not key.startswith(_PREFIX):
            return self._state
        journal = self._journal.read()
        now_ms = self._clock.now().wall_ms
        moment = (self._state.revision, journal.length, now_ms // 1000)
        if self._permitted is None or self._permitted[0] != moment:
            self._permitted = moment, permitted_lending(self._state, journal, self._org, now_ms)
        return self._permitted[1]


def permitted_lending(state: Readable, journal: Journal, org: OrgId, now_ms: int) -> Readable:
    """The state without an offer that differs from the journal's. A lease that the journal doesn't cover is empty."""
    overlay = Overlay(state)
    own = current_terms(journal, org)
    is_unconfirmed = shown_terms(state, org) not in (None, own)
    is_closed = own is not None and not own.offer.is_open(now_ms)
    if is_unconfirmed or is_closed:
        overlay.delete(_key(f"offer/{org}"))
    if own is not None:
        overlay.put(_key(f"bandwidth/offer/{org}"), encode(own.bandwidth))
    may_be_confirmed = is_unconfirmed and journal.stop(offer_name(org)) is None
    for id_, lease in _uncovered(view(state, resources.NAME), org, offer_versions(journal, org), now_ms):
        # The lender releases an expired lease, which a later confirmation could not undo.
        until_ms = lease.until_ms if may_be_confirmed else 0
        overlay.put(_key(f"lease/{id_.hex()}"), encode(replace(lease, amount=Amount(), until_ms=until_ms)))
        overlay.delete(_key(f"bandwidth/lease/{id_.hex()}"))
    return overlay


def _uncovered(book: View, org: OrgId, versions: list[OfferVersion], now_ms: int) -> Iterator[tuple[Digest, Lease]]:
    """The leases that no version of the offer allows in addition to the older ones."""
    lent = _Share(Amount(), 0)
    for id_, lease in sorted(resources.lent(book, org), key=lambda entry: entry[1].since_ms):
        share = _Share(lease.amount, resources.leased_bandwidth(book, id_))
        total = _Share(lent.amount + share.amount, lent.mbit_s + share.mbit_s)
        if any(_covers(version, lease.holder, share, total, now_ms) for version in versions):
            lent = total
        else:
            yield id_, lease


def _covers(version: OfferVersion, holder: OrgId, share: _Share, total: _Share, now_ms: int) -> bool:
    offer = version.terms.offer
    bandwidth = version.terms.bandwidth
    # A holder may renew its lease for as long as the offer stands, so the length matters only afterwards.
    if version.ended_ms is not None and now_ms >= version.ended_ms + offer.length_ms_max:
        return False
    if not share.mbit_s:
        # Older leases may have bandwidth that this version no longer offers.
        total = replace(total, mbit_s=0)
    return (
        version.is_for(holder)
        and share.fits(offer.most, bandwidth.lease_mbit_s_max)
        and total.fits(offer.total, bandwidth.total_mbit_s)
    )


def _key(name: str) -> bytes:
    return _PREFIX + name.encode()
