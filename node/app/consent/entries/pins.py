"""Pins each member's organisation key at first sight, and follows only the changes that this key has signed.

A vote or a forged state can give a member any keys. It then still takes part in consensus, but gets no data until an
approver confirms them.
"""

from collections.abc import Iterable, Iterator
from dataclasses import replace
from functools import lru_cache
from typing import Final

from node.base.codec import decode, encode
from node.base.crypto import verify
from node.base.types import Card, OrgId, PublicKey, card_signing_bytes, endorsement_signing_bytes
from node.core.permits import Journal, Kind, Name, Permit, Recipient
from node.ledger.contracts import membership
from node.ledger.contracts.contract import view
from node.ledger.contracts.membership import Present
from node.ledger.contracts.membership.cards import TLS_OVERLAP_MS
from node.ledger.state import Readable

CACHED_MAX: Final = 1_024
_ROTATED: Final = "rotated"
"""The family of a pin that the previous key has signed. The keys that a vote replaces may have been stolen."""


def pin_of(card: Card) -> Permit:
    """The permit that accepts a card, and later ones with the same organisation key."""
    org, key = card.body.org, card.body.organisation_key
    title = f"organisation key {key.hex()} of {org}"
    return Permit(Name.of(Kind.MEMBER, org), title, key, recipients=(Recipient(org, key),), options=encode(card))


def signed_cards(state: Readable, own: OrgId) -> dict[OrgId, Card]:
    """The other members' cards on the ledger, except those that their own organisation key has not signed."""
    entries = view(state, membership.NAME)
    cards = {org: membership.card_of(entries, org) for org, _ in membership.statuses(entries) if org != own}
    return {org: card for org, card in cards.items() if card is not None and card.body.org == org and _is_signed(card)}


def is_accepted(journal: Journal, card: Card) -> bool:
    """Whether this is the pinned card. An older one may have keys that were stolen since."""
    return _pinned_card(journal, card.body.org) == card


def is_known(journal: Journal, org: OrgId) -> bool:
    """Whether any card of this member was ever pinned or stopped."""
    return bool(journal.history(Name.of(Kind.MEMBER, org)))


def new_pins(journal: Journal, cards: Iterable[Card]) -> Iterator[Permit]:
    """The pins for signed cards that are a member's first, or later ones with its pinned key."""
    for card in cards:
        pinned = _pinned_card(journal, card.body.org)
        is_first = not is_known(journal, card.body.org)
        has_pinned_key = card.body.organisation_key == journal.pinned_key(card.body.org)
        is_later = pinned is not None and card.body.sequence > pinned.body.sequence
        if is_first:
            yield pin_of(card)
        elif has_pinned_key and is_later:
            yield _rotated_pin(card)


def endorsed_pins(journal: Journal, call: Present) -> Iterator[Permit]:
    """The pin for a new organisation key, if the pinned one has signed its card."""
    body = call.card.body
    pinned = _pinned_card(journal, body.org)
    if pinned is None or call.endorsement is None or body.sequence <= pinned.body.sequence:
        return
    if verify(pinned.body.organisation_key, endorsement_signing_bytes(body), call.endorsement):
        yield _rotated_pin(call.card)


def recent_certificates(journal: Journal, org: OrgId, now_ms: int) -> Iterator[bytes]:
    """The TLS certificates of the pinned card, and those that its holder has rotated within the period of overlap."""
    for pin in reversed(journal.history(Name.of(Kind.MEMBER, org))):
        if not isinstance(pin, Permit):
            return
        yield decode(Card, pin.options).body.tls_certificate
        # A pin is in the future if the clock was ahead, which must not prolong the overlap.
        if pin.family != _ROTATED or abs(now_ms - pin.time_ms) >= TLS_OVERLAP_MS:
            return


def _rotated_pin(card: Card) -> Permit:
    return replace(pin_of(card), family=_ROTATED)


def node_keys(journal: Journal, org: OrgId) -> Iterator[PublicKey]:
    """The node keys of the pinned card and of those that it has replaced, newest first. A stop ends them all."""
    for pin in reversed(journal.history(Name.of(Kind.MEMBER, org))):
        if not isinstance(pin, Permit):
            return
        yield _node_key(pin.options)


@lru_cache(CACHED_MAX)
def _node_key(card: bytes) -> PublicKey:
    return decode(Card, card).body.node_key


def _pinned_card(journal: Journal, org: OrgId) -> Card | None:
    pin = journal.permit(Name.of(Kind.MEMBER, org))
    return None if pin is None else decode(Card, pin.options)


@lru_cache(CACHED_MAX)
def _is_signed(card: Card) -> bool:
    return verify(card.body.organisation_key, card_signing_bytes(card.body), card.signature)
