"""Reads the membership: members, open motions, changes that are not in force yet, and proven faults."""

from itertools import islice
from typing import Any, assert_never

from node.app.common.timestamps import iso
from node.base.codec import encode
from node.base.ports import StateReader
from node.base.types import MemberSet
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
from node.ledger.system import head, quorums

FAULTS_SHOWN_MAX = 8
"""How many faults of each organisation are read. A faulty member can cause thousands, and reading them all would delay
this member's votes."""


def read_membership(state: StateReader) -> dict[str, Any]:
    """What `lepton network members --json` and `lepton network motions --json` print."""
    entries, members = view(state, membership.NAME), quorums(state).next
    now = head(state)
    return {
        "height": now.height,
        "quorum": members.quorum,
        "members": [
            _member(entries, members, org, standing, now.time_ms) for org, standing in membership.statuses(entries)
        ],
        "motions": [_motion(id_.hex(), found, members, now.time_ms) for id_, found in membership.open_motions(entries)],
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


def _fault(fault: Fault) -> dict[str, Any]:
    said = fault.first
    return {
        "org": said.org,
        "signed_twice": said.kind.name.lower().replace("_", " "),
        "height": said.height,
        "round": said.round,
        "reporter": fault.reporter,
        "time": iso(fault.time_ms),
        "suspended": fault.suspends,
    }


def _member(entries: View, members: MemberSet, org: Any, standing: MemberStatus, time_ms: int) -> dict[str, Any]:
    card = membership.card_of(entries, org)
    assert card is not None, "an organisation with a standing has a card"
    in_force = members.keys.get(org)
    return {
        **readable_card(card),
        "state": standing.state.name.lower(),
        "since": standing.since,
        "votes": in_force is not None,
        "node_key_in_force": None if in_force is None else in_force.hex(),
        "tls_until": iso(standing.tls_until_ms),
        "tls_over": standing.tls_until_ms < time_ms,
    }


def _motion(id_: str, found: OpenMotion, members: MemberSet, time_ms: int) -> dict[str, Any]:
    counted = [org for org in found.supporters if org in members.keys]
    return {
        "id": id_,
        "kind": type(found.motion).__name__.lower(),
        "org": _subject(found.motion),
        "about": _about(found.motion),
        "opener": found.opener,
        "supporters": list(found.supporters),
        "counted": len(counted),
        "needed": members.quorum,
        "until": iso(found.until_ms),
        "run_out": found.until_ms < time_ms,
        "support": encode(found.motion, Motion).hex(),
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
