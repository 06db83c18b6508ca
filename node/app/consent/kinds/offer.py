"""The permit of an offer of compute and storage."""

from collections.abc import Iterable, Iterator, Mapping

from node.app.consent.entries.offers import amount_text, current_terms, offer_name, shown_offers, shown_terms
from node.app.consent.entries.shown import Shown
from node.app.consent.kinds.interface import Unilateral
from node.app.consent.kinds.method import Call, Method, Publishes, Row, TakesBack, nothing
from node.app.text.units import format_duration
from node.base.codec import decode
from node.base.types import Digest
from node.core.permits import Entry, Permit, Stop
from node.ledger.contracts import resources
from node.ledger.contracts.resources import Amount
from node.ledger.state import Readable


class Offer(Unilateral):
    """Other members may run items and lease capacity here."""

    renewal_advice = "to lend again, run: {lepton resource offer} FILE"
    stop_note = "The items that run under the offer stop, and its leases are released. Stored replicas stay."

    def methods(self) -> Mapping[str, Method]:
        ending = TakesBack("withdrawal of the offer", nothing, limits=_withdrawn, applies=_is_empty)
        release = TakesBack("release of lease {lease}", nothing)
        return {
            "resources.offer": Method(Publishes.DECISION, permits=_offered, takes_back=ending),
            "resources.offer-with-bandwidth": Method(Publishes.DECISION, permits=_offered),
            "resources.offer-with-terms": Method(Publishes.DECISION, permits=_offered),
            "resources.apply": Method(Publishes.DECISION),
            "resources.apply-with-bandwidth": Method(Publishes.DECISION),
            "resources.lend": Method(Publishes.NOTHING),
            "resources.heartbeat": Method(Publishes.NOTHING),
            "resources.report-absent": Method(Publishes.NOTHING),
            "resources.renew": Method(Publishes.NOTHING),
            "resources.release": Method(Publishes.DECISION, takes_back=release),
        }

    def ended(self, shown: Shown, permit: Permit) -> Iterable[Entry]:
        # The ledger keeps no record of an ended offer. `endings` notices its absence.
        return ()

    def withdrawal(self, state: Readable, permit: Permit, why: str) -> Call | None:
        return resources.NAME, "offer", resources.Offer(Amount(), Amount(), 0)

    def unconfirmed(self, shown: Shown) -> Iterable[Permit]:
        if shown_terms(shown.state, shown.org) == current_terms(shown.journal, shown.org):
            return ()
        return shown_offers(shown)

    def term_rows(self, permit: Permit) -> Iterable[Row]:
        terms = decode(resources.OfferTerms, permit.terms)
        offer = terms.offer
        yield "maximum per lease", amount_text(offer.most, terms.bandwidth.lease_mbit_s_max)
        if terms.per_member is not None:
            yield "maximum per member", amount_text(terms.per_member, 0)
        yield "longest lease", format_duration(offer.length_ms_max)
        if offer.from_minute != offer.until_minute:
            yield "hours", f"{_time_of_day(offer.from_minute)}-{_time_of_day(offer.until_minute)} UTC"


def _offered(after: Shown, id_: Digest, call: object) -> Iterator[Entry]:
    return shown_offers(after)


def _is_empty(call: resources.Offer) -> bool:
    return call.total == Amount()


def _withdrawn(shown: Shown, call: resources.Offer, reason: str) -> Iterator[Stop]:
    """The permit only expires, so that leases and running items continue."""
    if current_terms(shown.journal, shown.org) is not None:
        yield Stop(offer_name(shown.org), reason, keeps_results=True)


def _time_of_day(minute: int) -> str:
    return f"{minute // 60:02}:{minute % 60:02}"
