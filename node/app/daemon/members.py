"""Says who may connect, with which certificates and at which addresses, as the ledger has it."""

from collections.abc import Mapping
from functools import lru_cache

from node.base.ports import StateReader
from node.base.types import Card, OrgId, PublicKey
from node.edge.storage import check_certificate, is_address
from node.ledger.contracts import membership
from node.ledger.contracts.contract import view
from node.ledger.contracts.membership import State

CERTIFICATES_JUDGED_MAX = 1_024


class LedgerMembers:
    """Implements `Members`. Reads the membership contract's state at every call."""

    def __init__(self, state: StateReader, peers: Mapping[OrgId, Card]) -> None:
        """`peers` are newer cards that the operator has stored, for peers that moved while this member was away."""
        self._view = view(state, membership.NAME)
        self._peers = peers

    @property
    def epoch(self) -> int:
        """A number that grows whenever an answer of this class may have changed."""
        return membership.epoch(self._view)

    def certificates(self, org: OrgId) -> tuple[bytes, ...]:
        """The TLS certificates (DER) under which the organisation may connect now, newest first."""
        if not membership.may_connect(self._view, org):
            return ()
        handed = self._handed(org)
        newest = () if handed is None else (handed.body.tls_certificate,)
        found = (*newest, *membership.certificates_of(self._view, org))
        return tuple(der for der in dict.fromkeys(found) if _is_usable(der, org))

    def addresses(self, org: OrgId) -> tuple[str, ...]:
        """Where to connect to it; empty for strangers. Skips invalid addresses, which the ledger does not reject."""
        card = membership.card_of(self._view, org)
        handed = self._handed(org)
        newest = () if handed is None else handed.body.addresses
        found = (*newest, *(() if card is None else card.body.addresses))
        return tuple(address for address in dict.fromkeys(found) if is_address(address))

    def orgs(self) -> tuple[OrgId, ...]:
        """The members in force and the candidates."""
        connecting = (State.CANDIDATE, State.MEMBER)
        return tuple(org for org, standing in membership.statuses(self._view) if standing.state in connecting)

    def data_key(self, org: OrgId) -> PublicKey | None:
        """The key to encrypt data for it; None if the key was revoked or the organisation may not connect.

        Without this check, an excluded organisation could still get data through another member that relays for it.
        """
        card = membership.card_of(self._view, org)
        if card is None or not membership.may_connect(self._view, org):
            return None
        if membership.is_revoked(self._view, org, card.body.data_key):
            return None
        return card.body.data_key

    def _handed(self, org: OrgId) -> Card | None:
        """The stored card, if it is newer than the ledger's, has the same organisation key, and no revoked key."""
        handed, card = self._peers.get(org), membership.card_of(self._view, org)
        if handed is None or card is None or handed.body.organisation_key != card.body.organisation_key:
            return None
        revoked = any(membership.is_revoked(self._view, org, key) for key in membership.keys_of(handed.body))
        return handed if handed.body.sequence > card.body.sequence and not revoked else None


@lru_cache(CERTIFICATES_JUDGED_MAX)
def _is_usable(der: bytes, org: OrgId) -> bool:
    """Whether gRPC can load the certificate. The ledger does not check that, and one bad one would break the list."""
    try:
        check_certificate(der, org)
    except ValueError:
        return False
    return True
