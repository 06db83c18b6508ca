"""Reads from the ledger who may connect, with which certificates and at which addresses."""

from collections.abc import Mapping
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

    def certificates(self, org: OrgId) -> tuple[bytes, ...]:
        """The TLS certificates (DER) under which the organisation may connect now, newest first."""
        if not membership.may_connect(self._view, org):
            return ()
        stored = self._stored_card(org)
        newest = () if stored is None else (stored.body.tls_certificate,)
        listed = membership.certificates_of(self._view, org)
        signed = [der for der in listed if self._pinned is None or self._pinned.is_certificate(org, der)]
        certificates = (*newest, *signed)
        return tuple(der for der in dict.fromkeys(certificates) if _is_usable(der, org))

    def addresses(self, org: OrgId) -> tuple[str, ...]:
        """The organisation's addresses; empty if it is unknown. Skips invalid ones, which the ledger allows."""
        card = membership.card_of(self._view, org)
        stored = self._stored_card(org)
        newest = () if stored is None else stored.body.addresses
        addresses = (*newest, *(() if card is None else card.body.addresses))
        return tuple(address for address in dict.fromkeys(addresses) if is_address(address))

    def orgs(self) -> tuple[OrgId, ...]:
        """The members in force and the candidates."""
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

    def _stored_card(self, org: OrgId) -> Card | None:
        """The stored card, if it is newer than the ledger's, has the same organisation key, and no revoked key."""
        stored, card = self._peers.get(org), membership.card_of(self._view, org)
        if stored is None or card is None or stored.body.organisation_key != card.body.organisation_key:
            return None
        revoked = any(membership.is_revoked(self._view, org, key) for key in membership.keys_of(stored.body))
        return stored if stored.body.sequence > card.body.sequence and not revoked else None


@lru_cache(CERTIFICATES_CACHED_MAX)
def _is_usable(der: bytes, org: OrgId) -> bool:
    """Whether gRPC can load the certificate. The ledger doesn't check, and one bad one breaks the trust bundle."""
    try:
        check_certificate(der, org)
    except ValueError:
        return False
    return True
