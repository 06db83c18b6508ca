"""Reads from the ledger who may connect, with which certificates and at which addresses."""

from collections.abc import Iterable, Mapping
from functools import lru_cache

from node.app.consent.lifecycle.pinned_keys import PinnedKeys
from node.base.addresses import is_address
from node.base.ports import StateReader
from node.base.types import Card, OrgId, PublicKey
from node.edge.storage import check_certificate
from node.ledger.contracts import membership
from node.ledger.contracts.contract import view
from node.ledger.contracts.membership import State

CERTIFICATES_CACHED_MAX = 1_024


class LedgerMembers:
    """Implements `Members`. Reads the membership contract's state at every call."""

    def __init__(self, state: StateReader, peers: Mapping[OrgId, Card], pinned: PinnedKeys | None = None) -> None:
        """`peers` are newer cards stored by the operator, for peers that moved while this member was offline.

        Without `pinned`, the ledger's word is enough, which suits only diagnostics.
        """
        self._pinned = pinned
        self._view = view(state, membership.NAME)
        self._peers = peers
        self._introduced: dict[OrgId, Card] = {}

    def introduce(self, cards: Iterable[Card]) -> None:
        """Dial these members instead of the ledger's, which is out of date. Without cards, follow the ledger again."""
        self._introduced = {card.body.org: card for card in cards}

    def certificates(self, org: OrgId) -> tuple[bytes, ...]:
        """The TLS certificates (DER) under which the organisation may have a link now, newest first."""
        if not self._introduced:
            return self._listed_certificates(org)
        cards = (self._stored_card(org), self._introduced[org]) if org in self._introduced else ()
        return _usable([card.body.tls_certificate for card in cards if card is not None], org)

    def caller_certificates(self, org: OrgId) -> tuple[bytes, ...]:
        """Those with which it may also call this member. An introduction is not enough for that."""
        listed = self._listed_certificates(org)
        if not self._introduced:
            return listed
        return tuple(der for der in listed if der in self.certificates(org))

    def addresses(self, org: OrgId) -> tuple[str, ...]:
        """The organisation's addresses; empty if it is unknown. Skips invalid ones, which the ledger allows."""
        card = self._card(org)
        stored = self._stored_card(org)
        newest = () if stored is None else stored.body.addresses
        addresses = (*newest, *(() if card is None else card.body.addresses))
        return tuple(address for address in dict.fromkeys(addresses) if is_address(address))

    def orgs(self) -> tuple[OrgId, ...]:
        """The members in force and the candidates."""
        if self._introduced:
            return tuple(sorted(self._introduced))
        connecting = (State.CANDIDATE, State.MEMBER)
        return tuple(org for org, status in membership.statuses(self._view) if status.state in connecting)

    def data_key(self, org: OrgId) -> PublicKey | None:
        """The key to encrypt data for it; None if it is revoked or unconfirmed, or the organisation may not connect.

        Without this check, an excluded organisation could still get data through another member that relays for it.
        """
        card = membership.card_of(self._view, org)
        if card is None or not membership.may_connect(self._view, org):
            return None
        if membership.is_revoked(self._view, org, card.body.data_key):
            return None
        if self._pinned is not None and not self._pinned.is_data_key(org, card.body.data_key):
            return None
        return card.body.data_key

    def _listed_certificates(self, org: OrgId) -> tuple[bytes, ...]:
        if not membership.may_connect(self._view, org):
            return ()
        stored = self._stored_card(org)
        newest = () if stored is None else (stored.body.tls_certificate,)
        listed = membership.certificates_of(self._view, org)
        signed = [der for der in listed if self._pinned is None or self._pinned.is_certificate(org, der)]
        return _usable((*newest, *signed), org)

    def _card(self, org: OrgId) -> Card | None:
        return self._introduced.get(org) or membership.card_of(self._view, org)

    def _stored_card(self, org: OrgId) -> Card | None:
        """The stored card, if it is newer than the known one, has the same organisation key, and no revoked key."""
        stored, card = self._peers.get(org), self._card(org)
        if stored is None or card is None or stored.body.organisation_key != card.body.organisation_key:
            return None
        revoked = any(membership.is_revoked(self._view, org, key) for key in membership.keys_of(stored.body))
        return stored if stored.body.sequence > card.body.sequence and not revoked else None


def _usable(certificates: Iterable[bytes], org: OrgId) -> tuple[bytes, ...]:
    return tuple(der for der in dict.fromkeys(certificates) if _is_usable(der, org))


@lru_cache(CERTIFICATES_CACHED_MAX)
def _is_usable(der: bytes, org: OrgId) -> bool:
    """Whether gRPC can load the certificate. The ledger doesn't check, and one bad one breaks the trust bundle."""
    try:
        check_certificate(der, org)
    except ValueError:
        return False
    return True
