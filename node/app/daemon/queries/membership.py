"""Reads the membership: members, open motions, changes that are not in force yet, and proven faults."""

from collections.abc import Mapping
from itertools import islice
from typing import Any, assert_never, cast

from node.app.daemon.joining.invites import code_of
from node.app.text.timestamps import iso
from node.base.codec import encode
from node.base.ports import StateReader
from node.base.types import MemberSet, OrgId
from node.edge.rpc import shapes
from node.edge.storage import readable_card
from node.ledger.contracts import evidence, membership
from node.ledger.contracts.contract import View, view
from node.ledger.contracts.evidence import Fault
from node.ledger.contracts.membership import (
    Admit,
    Adopt,
    Change,
    Departure,
    Join,
    MemberStatus,
    Motion,
    OpenMotion,
    Rekey,
    Remove,
    Replace,
    Revoke,
    Suspend,
    Upgrade,
)
from node.ledger.contracts.membership.contacts import contact_of
from node.ledger.system import head, quorums

FAULTS_SHOWN_MAX = 8
"""How many faults of each organisation are read. A faulty member can cause thousands, and reading them all would delay
this member's votes."""
MOTION_KINDS: Mapping[type[Motion], str] = {
    Admit: "admit",
    Suspend: "suspend",
    Remove: "remove",
    Revoke: "revoke",
    Replace: "replace",
    Adopt: "adopt",
    Upgrade: "upgrade",
}
"""A motion's `kind` in JSON. Scripts depend on these values, so they must not follow the class names."""


def read_membership(state: StateReader) -> shapes.Membership:
    """What `lepton network members --json` and `lepton network motions --json` print."""
    entries, members = view(state, membership.NAME), quorums(state).next
    now = head(state)
    return {
        "height": now.height,
        "quorum": members.quorum,
        "members": [
            _member(entries, members, org, status, now.time_ms) for org, status in membership.statuses(entries)
        ],
        "motions": [
            _motion(id_.hex(), motion, members, now.time_ms) for id_, motion in membership.open_motions(entries)
        ],
        "waiting": [
            {"change": _change(queued.change), "org": queued.change.org, "accepted": queued.accepted}
            for _, queued in membership.queue(entries)
        ],
        "faults": [
            _fault(fault)
            for org, _ in membership.statuses(entries)
            for fault in islice(evidence.faults(view(state, evidence.NAME), org), FAULTS_SHOWN_MAX)
        ],
    }


def standing_of(entries: View, org: OrgId) -> str | None:
    """The organisation's state, including an accepted departure that has not taken effect yet.

    Peers disconnect a suspended member before it receives the block in which its suspension takes effect.
    """
    status = membership.status_of(entries, org)
    if status is None:
        return None
    return membership.departing(entries).get(org, status.state).name.lower()


def _fault(fault: Fault) -> dict[str, Any]:
    statement = fault.first
    return {
        "org": statement.org,
        "signed_twice": statement.kind.name.lower().replace("_", " "),
        "height": statement.height,
        "round": statement.round,
        "reporter": fault.reporter,
        "time": iso(fault.time_ms),
        "suspended": fault.suspends,
    }


def _member(entries: View, members: MemberSet, org: OrgId, status: MemberStatus, time_ms: int) -> shapes.Standing:
    card = membership.card_of(entries, org)
    assert card is not None, "an organisation with a status has a card"
    in_force = members.keys.get(org)
    return {
        **cast(shapes.Card, readable_card(card)),
        "state": status.state.name.lower(),
        "since": status.since,
        "votes": in_force is not None,
        "node_key_in_force": None if in_force is None else in_force.hex(),
        "tls_until": iso(status.tls_until_ms),
        "contact": contact_of(entries, org),
        "tls_over": status.tls_until_ms < time_ms,
    }


def _motion(id_: str, pending: OpenMotion, members: MemberSet, time_ms: int) -> shapes.Motion:
    motion = pending.motion
    counted = [org for org in pending.supporters if org in members.keys]
    return {
        "id": id_,
        "kind": MOTION_KINDS[type(pending.motion)],
        "org": _subject(pending.motion),
        "about": _about(pending.motion),
        "code": code_of(motion.card.body.organisation_key) if isinstance(motion, Admit | Replace) else None,
        "opener": pending.opener,
        "supporters": list(pending.supporters),
        "counted": len(counted),
        "needed": members.quorum,
        "until": iso(pending.until_ms),
        "run_out": pending.until_ms < time_ms,
        "support": encode(pending.motion, Motion).hex(),
    }


def _subject(motion: Motion) -> str | None:
    match motion:
        case Admit(card) | Replace(card):
            return card.body.org
        case Suspend(org) | Remove(org) | Revoke(org, _):
            return org
        case Adopt() | Upgrade():
            return None
        case _:
            assert_never(motion)


def _about(motion: Motion) -> dict[str, Any]:
    match motion:
        case Admit(card) | Replace(card):
            return {"card": readable_card(card)}
        case Revoke(_, key):
            return {"key": key.hex()}
        case Adopt(version, from_height):
            return {"cel_version": version, "from_height": from_height}
        case Upgrade(version):
            return {"protocol": version}
        case Suspend() | Remove():
            return {}
        case _:
            assert_never(motion)


def _change(change: Change) -> str:
    match change:
        case Join():
            return "joins"
        case Departure(_, state):
            return state.name.lower()
        case Rekey():
            return "new node key"
        case _:
            assert_never(change)
