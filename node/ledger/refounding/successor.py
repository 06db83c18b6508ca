"""Derives a successor's genesis and first block from the old chain's last state and the names of the founders.

The derivation is deterministic and has no other input, except the new time if that is reset. So every founder can
recompute and verify them.
"""

from collections.abc import Collection, Sequence
from dataclasses import dataclass

from node.base import crypto
from node.base.codec import encode
from node.base.ports import Writes
from node.base.types import (
    HEADER_VERSION,
    Block,
    Card,
    Digest,
    GenesisBody,
    Header,
    Height,
    Member,
    MemberSet,
    OrgId,
    Predecessor,
    SuccessorBody,
    certificate_digest,
    receipts_root,
    transactions_root,
)
from node.ledger import protocol, system
from node.ledger.contracts import membership
from node.ledger.contracts.contract import Context, Frame, view
from node.ledger.errors import NewerProtocol, RefoundingRefused
from node.ledger.memory import MemoryState
from node.ledger.overlay import Overlay
from node.ledger.refounding.carry import RULES, has_rule
from node.ledger.refounding.time_reset import RESET_RULES
from node.ledger.state import Readable
from node.ledger.tree import updated


@dataclass(frozen=True, slots=True)
class Successor:
    """A new network that nobody has signed yet."""

    body: SuccessorBody
    block: Block
    """Its first block, which follows the old chain's last one. It is empty, and is certified but never executed."""
    writes: Writes
    """The state after that block, as writes to an empty one."""
    ended: tuple[str, ...]
    """What doesn't carry over, for the operator."""


def is_majority(founders: Collection[OrgId], members: MemberSet) -> bool:
    """Whether these members are more than half of the set, so that any other majority includes one of them."""
    return 2 * len(founders) > len(members.members)


def founders_cards(state: Readable, founders: Sequence[OrgId]) -> tuple[Card, ...]:
    """The founders' cards on the ledger. Raises `RefoundingRefused` unless they may refound it.

    They must be members, and either a majority or one of two.
    """
    entries, members = view(state, membership.NAME), system.quorums(state).next
    if list(founders) != sorted(set(founders)):
        raise RefoundingRefused("the founders are not in ascending order, or contain duplicates")
    cards = []
    for org in founders:
        card = membership.card_of(entries, org)
        if card is None or org not in members.keys:
            raise RefoundingRefused(
                f"{org!r} is not a member at height {system.head(state).height}; the members are "
                f"{', '.join(members.orgs)}"
            )
        if org in membership.departing(entries):
            raise RefoundingRefused(f"{org} was leaving or being suspended, so it cannot be a founder; admit it later")
        if any(membership.is_revoked(entries, org, key) for key in membership.keys_of(card.body)):
            raise RefoundingRefused(f"a key of {org} was revoked, so it cannot be a founder; admit it later")
        cards.append(card)
    if not is_majority(founders, members) and (len(founders), len(members.members)) != (1, 2):
        raise RefoundingRefused(
            f"refounding takes {len(members.members) // 2 + 1} of the {len(members.members)} members "
            f"({', '.join(members.orgs)}), not {len(founders)}; name the other remaining ones with --with"
        )
    return tuple(cards)


def derive_successor(
    old: GenesisBody, last: Header, state: Readable, founders: Sequence[OrgId], reset_ms: int | None = None
) -> Successor:
    """`state` is that after the block `last`. `reset_ms` is the successor's time, if that goes back.

    Raises `RefoundingRefused`, `NewerProtocol`.
    """
    height, version = Height(last.height + 1), protocol.in_force(state)
    if version > protocol.LATEST:
        raise NewerProtocol(height, version, protocol.LATEST)
    cards = founders_cards(state, founders)
    if reset_ms is None and len(founders) >= system.quorums(state).next.quorum:
        raise RefoundingRefused(
            f"the founders ({', '.join(founders)}) are a quorum, so there is no need to refound: start their daemons, "
            "and vote with lepton network remove"
        )
    if reset_ms is not None and not 0 <= reset_ms < last.time_ms:
        raise RefoundingRefused("the ledger is not ahead of the new time, so there is nothing to reset")
    time_ms = last.time_ms + 1 if reset_ms is None else reset_ms
    members = MemberSet(tuple(Member(card.body.org, card.body.node_key) for card in cards))
    frame = Frame(last.chain, height, time_ms, members, members, old.parameters, crypto.verify)
    writes, root, ended = _carry(state, frame)
    predecessor = Predecessor(last.chain, last.height, last.digest, root)
    body = SuccessorBody(old.name, frame.time_ms, cards, old.parameters, version, predecessor=predecessor)
    header = Header(
        version=HEADER_VERSION,
        chain=body.digest,
        height=height,
        time_ms=frame.time_ms,
        parent=last.digest,
        last_certificate=certificate_digest(None),
        transactions_root=transactions_root(()),
        state_root=root,
        receipts_root=receipts_root(()),
        members=members.digest,
        next_members=members.digest,
        parameters=old.parameters.digest,
        author=founders[0],
    )
    return Successor(body, Block(header, (), None), writes, ended)


def _carry(state: Readable, frame: Frame) -> tuple[Writes, Digest, tuple[str, ...]]:
    overlay, members = Overlay(state), frame.members
    ended: list[str] = []

    def context(contract: str) -> Context:
        return Context(overlay, contract, frame, org=members.orgs[0], transaction=Digest(bytes(32)))

    for name, rule in sorted(RULES.items()):
        ended += rule(context(name))
    old_ms = system.head(state).time_ms
    if frame.time_ms < old_ms:
        for name, reset in sorted(RESET_RULES.items()):
            ended += reset(context(name), old_ms)
    for prefix in (system.SET_PREFIX, system.ROOT_PREFIX):
        for key, _ in state.scan(prefix):
            overlay.delete(key)
    overlay.put(system.HEAD_KEY, encode(system.Head(frame.height, frame.time_ms)))
    overlay.put(system.MEMBERS_KEY, encode(system.Quorums(members, members)))
    overlay.put(system.set_key(frame.height), encode(members))
    overlay.put(system.predecessor_key(frame.chain), b"")
    entries = tuple(overlay.scan(b""))
    for key, _ in entries:
        if not has_rule(key):
            raise RefoundingRefused(f"this version of Lepton has no rule to carry over {key[:80]!r}; upgrade it")
    tree = updated(MemoryState(), entries)
    return Writes(entries, tree.pages, tree.top_levels), tree.root, tuple(ended)
