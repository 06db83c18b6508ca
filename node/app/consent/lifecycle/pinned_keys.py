"""Keeps the pins up to date with the ledger, and says which of the other members' keys count."""

from collections.abc import Iterator
from functools import partial

from node.app.consent.entries import pins
from node.app.consent.lifecycle.store import JournalFile
from node.base.codec import decode
from node.base.crypto import exchange_public_key
from node.base.ports import Clock, Store
from node.base.types import Card, OrgId, PublicKey
from node.edge.storage import MemberKeys
from node.ledger.contracts import membership
from node.ledger.contracts.membership import Present


class PinnedKeys:
    """Methods raise `OSError`.

    The answers follow the ledger only in `refresh`. So a peer cannot connect under one card and be served under
    another, provided that the transport checks its links right after it.
    """

    def __init__(self, org: OrgId, keys: MemberKeys, journal: JournalFile, store: Store, clock: Clock) -> None:
        self._org = org
        self._keys = keys
        self._journal = journal
        self._store = store
        self._clock = clock
        self._cards: dict[OrgId, Card] = {}

    def refresh(self, *, is_recent: bool) -> None:
        """Read the cards, and pin those that chain to the pinned keys. Call it first, and when the membership changes.

        Unless the ledger `is_recent`, no key is pinned at first sight: a vote may have replaced it since.
        """
        for call in self._presented():
            self._journal.reconcile(partial(pins.endorsed_pins, call=call))
        self._cards = pins.signed_cards(self._store.state, self._org)
        cards = [card for org, card in self._cards.items() if is_recent or pins.is_known(self._journal.read(), org)]
        self._journal.reconcile(partial(pins.new_pins, cards=cards))

    def shown_key(self, org: OrgId) -> PublicKey | None:
        """The organisation key of a member's card on the ledger, if that is the pinned card."""
        card = self._accepted(org)
        return None if card is None else card.body.organisation_key

    def is_data_key(self, org: OrgId, key: PublicKey) -> bool:
        """Whether data for this member may be encrypted with the key."""
        if org == self._org:
            return key in map(exchange_public_key, self._keys.data)
        card = self._accepted(org)
        return card is not None and card.body.data_key == key

    def is_certificate(self, org: OrgId, certificate: bytes) -> bool:
        """Whether a card vouches for a certificate. The ledger's list of certificates has no signature."""
        card = self._cards.get(org)
        if org == self._org or (card is not None and card.body.tls_certificate == certificate):
            return True
        # An older certificate's link must be gone before a person confirms the new card, which opens the gate.
        if card is not None and self._accepted(org) is None:
            return False
        return certificate in pins.recent_certificates(self._journal.read(), org, self._clock.now().wall_ms)

    def _accepted(self, org: OrgId) -> Card | None:
        card = self._cards.get(org)
        return card if card is not None and pins.is_accepted(self._journal.read(), card) else None

    def _presented(self) -> Iterator[Present]:
        """The cards that the last block has accepted. The state doesn't keep their endorsements."""
        chain = self._store.chain
        certified, receipts = chain.block(chain.height()), chain.receipts(chain.height())
        if certified is None or receipts is None:
            return
        for transaction, receipt in zip(certified.block.transactions, receipts, strict=False):
            body = transaction.body
            if receipt.accepted and (body.contract, body.method) == (membership.NAME, "present"):
                yield decode(Present, body.payload)
