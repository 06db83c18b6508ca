"""The permit that pins another member's keys, and the calls about this member's own membership."""

from collections.abc import Iterable, Mapping
from typing import Final

from node.app.consent.entries.pins import is_accepted, is_known, pin_of, signed_cards
from node.app.consent.entries.shown import Shown
from node.app.consent.kinds import remains
from node.app.consent.kinds.interface import Local
from node.app.consent.kinds.method import Method, Publishes, Row, TakesBack
from node.base.codec import decode
from node.base.types import Card
from node.core.permits import Kind, Name, Permit
from node.edge.storage import readable_card
from node.ledger.contracts import membership
from node.ledger.contracts.contract import view

_OUTLAST_MEMBERSHIP: Final = (Kind.MEMBER, Kind.BUDGET, Kind.PROGRAM, Kind.OMISSION)


class Member(Local):
    """Another member's organisation key."""

    needs_admin = False
    stop_note = "That member gets no data under any permit now. To undo this, run: {lepton permit confirm} {id}"

    def methods(self) -> Mapping[str, Method]:
        return {
            "membership.support": Method(Publishes.DECISION, "voted-for-motion"),
            "membership.upgrade": Method(Publishes.DECISION, "voted-for-upgrade"),
            "membership.withdraw": Method(Publishes.DECISION, "vote-withdrawn"),
            "membership.leave": Method(
                Publishes.DECISION,
                "left-the-network",
                takes_back=TakesBack(
                    "departure from the network", _ended_by_leaving, remains.ROUND, is_conditional=True
                ),
            ),
            "membership.contact": Method(Publishes.DECISION),
            "membership.present": Method(Publishes.NOTHING),
            "membership.ready": Method(Publishes.NOTHING),
            "membership.recovered": Method(Publishes.NOTHING),
        }

    def unconfirmed(self, shown: Shown) -> Iterable[Permit]:
        for org, card in signed_cards(shown.state, shown.org).items():
            if not is_known(shown.journal, org):
                continue  # The daemon pins a first card by itself, once its ledger is recent.
            if membership.may_connect(view(shown.state, membership.NAME), org) and not is_accepted(shown.journal, card):
                yield pin_of(card)

    def term_rows(self, permit: Permit) -> Iterable[Row]:
        card = readable_card(decode(Card, permit.options))
        for field in ("organisation_key", "node_key", "data_key", "certificate_sha256", "sequence"):
            yield field.replace("_", " "), str(card[field])


def _ended_by_leaving(shown: Shown, call: membership.Leave) -> list[Name]:
    return [permit.name for permit in shown.journal.permits() if permit.name.kind not in _OUTLAST_MEMBERSHIP]
