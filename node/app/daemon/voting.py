"""Decides whether this member's votes count, for its status and the metric `lepton_votes`."""

from node.base.codec import DecodeError
from node.base.ports import StateReader
from node.base.types import OrgId
from node.edge.storage import MemberKeys
from node.edge.transport import TransportHealth
from node.engine.replica import Replica
from node.ledger import system
from node.ledger.apply import members_at_head
from node.ledger.contracts import membership
from node.ledger.contracts.contract import view


def votes_count(org: OrgId, replica: Replica, keys: MemberKeys, health: TransportHealth) -> bool:
    """Whether the member signs votes on the next block that the others would receive and accept."""
    if replica.is_halted or replica.why_silent is not None:
        return False
    try:
        return _has_voting_key(org, replica.state, keys) and _has_voting_peer(replica.state, health)
    except OSError, DecodeError:
        return False  # The status must stay readable, because it reports the damaged ledger.


def _has_voting_key(org: OrgId, state: StateReader, keys: MemberKeys) -> bool:
    key = members_at_head(state).keys.get(org)
    if key is None or keys.signer(key) is None:
        return False
    return not membership.is_revoked(view(state, membership.NAME), org, key)


def _has_voting_peer(state: StateReader, health: TransportHealth) -> bool:
    """Peers disconnect a suspended member before it learns of that. With a wrong clock, it rejects their proposals."""
    members = members_at_head(state)
    if members.quorum == 1:
        return True
    tolerance_ms = system.parameters(state).time_tolerance_ms
    links = (link for link in health.links if link.connected and link.peer in members.keys)
    return any(abs(link.clock_ahead_ms or 0) <= tolerance_ms for link in links)
