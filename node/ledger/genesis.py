"""Verifies a genesis, and makes the state at height 0 from it."""

from itertools import pairwise

from node.base import crypto
from node.base.codec import encode
from node.base.ports import Verifier, Writes
from node.base.types import (
    Genesis,
    Height,
    Member,
    MemberSet,
    Parameters,
    genesis_signing_bytes,
    is_cel_version,
    predecessor_of,
)
from node.ledger import protocol
from node.ledger.cards import TIME_MS_LIMIT, card_error
from node.ledger.contracts import membership
from node.ledger.contracts.contract import WritableView
from node.ledger.errors import InvalidGenesis
from node.ledger.memory import MemoryState
from node.ledger.overlay import Overlay
from node.ledger.system import (
    HEAD_KEY,
    MEMBERS_KEY,
    PARAMETERS_KEY,
    Head,
    Quorums,
    set_key,
)
from node.ledger.tree import updated

NAME_CHARACTERS_MAX = 128
BLOCK_BYTES_LIMIT = 64 << 20


def verify_genesis(genesis: Genesis, verify: Verifier = crypto.verify) -> None:
    """Raises `InvalidGenesis` unless:

    - the name, the time and the parameters are within their limits, and this software supports the protocol version;
    - there is at least one card, the cards are sorted by organisation, and no key is used twice;
    - each card is valid (`card_error`);
    - each card's organisation key signed the genesis, in the order of the cards.
    """
    body = genesis.body
    if not 0 < len(body.name) <= NAME_CHARACTERS_MAX:
        raise InvalidGenesis(f"the network's name has {len(body.name)} characters, not 1 to {NAME_CHARACTERS_MAX}")
    if not 0 <= body.time_ms < TIME_MS_LIMIT:
        raise InvalidGenesis(f"the genesis's time {body.time_ms} is out of range")
    if not protocol.FIRST <= body.protocol <= protocol.LATEST:
        raise InvalidGenesis(
            f"the network uses protocol version {body.protocol}, but this version of Lepton supports "
            f"{protocol.FIRST} to {protocol.LATEST}; install a newer Lepton"
        )
    _check_parameters(body.parameters)
    if not body.cards:
        raise InvalidGenesis("a network needs at least one member")
    if any(first.body.org >= second.body.org for first, second in pairwise(body.cards)):
        raise InvalidGenesis("the cards are not in ascending order of organisation, or contain duplicates")
    # A successor's founder can renew an expired TLS certificate only on the new chain.
    valid_at_ms = body.time_ms if predecessor_of(body) is None else 0
    for card in body.cards:
        if error := card_error(card, valid_at_ms, verify):
            raise InvalidGenesis(error[1])
    for kind in ("organisation_key", "node_key", "data_key", "tls_certificate"):
        if len({getattr(card.body, kind) for card in body.cards}) < len(body.cards):
            raise InvalidGenesis(f"two cards share one {kind.replace('_', ' ')}")
    if len(genesis.signatures) != len(body.cards):
        raise InvalidGenesis(f"{len(genesis.signatures)} of {len(body.cards)} founders signed the genesis")
    message = genesis_signing_bytes(body)
    for card, signature in zip(body.cards, genesis.signatures, strict=True):
        if not verify(card.body.organisation_key, message, signature):
            raise InvalidGenesis(f"the signature of {card.body.org} on the genesis is invalid")


def genesis_members(genesis: Genesis) -> MemberSet:
    """The founders, who are the members from height 1 on."""
    return MemberSet(tuple(Member(card.body.org, card.body.node_key) for card in genesis.body.cards))


def genesis_writes(genesis: Genesis) -> Writes:
    """The state at height 0, as writes to an empty one.

    No block follows that of a refounded network. It only tells a member whom to ask for a snapshot.
    """
    overlay = Overlay(MemoryState())
    members = genesis_members(genesis)
    overlay.put(HEAD_KEY, encode(Head(Height(0), genesis.body.time_ms)))
    overlay.put(MEMBERS_KEY, encode(Quorums(members, members)))
    overlay.put(PARAMETERS_KEY, encode(genesis.body.parameters))
    overlay.put(set_key(Height(1)), encode(members))
    protocol.activate(overlay, genesis.body.protocol)
    for card in genesis.body.cards:
        membership.add_founder(WritableView(overlay, membership.NAME), card)
    changes = overlay.changes()
    tree = updated(MemoryState(), changes)
    return Writes(tuple(changes), tree.pages, tree.top_levels)


def _check_parameters(parameters: Parameters) -> None:
    is_valid = (
        64 << 10 < parameters.block_bytes_max <= BLOCK_BYTES_LIMIT
        and 0 < parameters.organisation_transactions_max <= parameters.block_transactions_max
        and parameters.block_transactions_max <= 100_000
        and 0 < parameters.round_timeout_ms <= parameters.round_timeout_max_ms < 1 << 31
        and 0 < parameters.time_tolerance_ms < 1 << 31
        and 0 < parameters.heartbeat_ms < 1 << 40
        and 0 < parameters.motion_ms < 1 << 40
        and is_cel_version(parameters.cel_version)
    )
    if not is_valid:
        raise InvalidGenesis(f"the parameters are out of range or inconsistent: {parameters}")
