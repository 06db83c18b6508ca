"""Moves a folder to a successor that exists already: that of an absent member, or a backup from before."""

from pathlib import Path

from node.app.admin.refounding.step import Refounding, Step, describe_block, own_ledger
from node.app.folder.retirement import RetiredChain
from node.app.folder.settings import Folder
from node.base.types import GENESIS_HEIGHT, Genesis, Height, OrgId, Predecessor, predecessor_of
from node.edge.storage import read_genesis
from node.ledger import system
from node.ledger.contracts import membership
from node.ledger.contracts.contract import view
from node.ledger.contracts.membership.store import known_key
from node.ledger.contracts.membership.types import KnownKey
from node.ledger.errors import RefoundingRefused
from node.ledger.genesis import genesis_writes, verify_genesis
from node.ledger.memory import MemoryState
from node.ledger.refounding.successor import is_majority
from node.ledger.state import Readable

LISTED_BLOCKS_MAX = 20


def plan_following(folder: Folder, org: OrgId, file: Path) -> Step:
    """Plan the switch to the successor with this genesis file, whose state the daemon gets from its members.

    The caller holds the folder's lock. Raises `LedgerError`, `FileError`, `OSError`.
    """
    genesis, old = read_genesis(file), read_genesis(folder.genesis)
    verify_genesis(genesis)
    chain, predecessor = genesis.body.digest, predecessor_of(genesis.body)
    if predecessor is None or old.body.digest not in (predecessor.chain, chain):
        raise RefoundingRefused(
            f"{file} does not continue the network of {folder.root}; if that was refounded more than once, give each "
            "new genesis file in turn"
        )
    retired = RetiredChain(folder, predecessor.chain)
    founders = tuple(card.body.org for card in genesis.body.cards)
    is_chosen = old.body.digest == chain or retired.has_chosen(chain)
    risks, lost = ((), ()) if is_chosen else _compare(folder, old, genesis, predecessor)
    has_never_voted = not is_chosen and org not in founders and folder.votes.exists()

    def perform() -> None:
        if old.body.digest != chain:
            retired.retire()
            retired.choose(chain, signed=GENESIS_HEIGHT if has_never_voted else None)
            retired.switch(genesis, lambda: None)

    archive = str(retired.archive.root)
    result = Refounding("installed", founders, org in founders, (), predecessor.height, chain.hex(), lost, archive)
    question = f"Retire this chain for good, and follow its successor, which {', '.join(founders)} founded?"
    return Step(result, perform, "" if is_chosen else question, risks)


def _compare(
    folder: Folder, old: Genesis, genesis: Genesis, predecessor: Predecessor
) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """The risks of following, and this member's blocks that the successor lacks."""
    with own_ledger(folder) as ledger:
        if ledger is None:
            state = MemoryState()
            state.apply(genesis_writes(old))
            return _unknown_founders(state, genesis), ()
        risks, top = _unknown_founders(ledger, genesis), ledger.height()
        last = ledger.certified_header(predecessor.height)
        if top > predecessor.height + 1 or (last is not None and last.header.digest != predecessor.block):
            # One more block can have become final here alone, but no round of a job fits into it.
            risks += (f"this member's ledger has final blocks up to height {top} that the successor lacks",)
        heights = range(predecessor.height + 1, top + 1)
        blocks = (ledger.block(Height(height)) for height in heights[:LISTED_BLOCKS_MAX])
        lost = [describe_block(certified.block) for certified in blocks if certified is not None]
        return risks, (*lost, *([f"all other blocks up to {top}"] if len(lost) < len(heights) else []))


def _unknown_founders(state: Readable, genesis: Genesis) -> tuple[str, ...]:
    entries, members = view(state, membership.NAME), system.quorums(state).next
    cards = (card.body for card in genesis.body.cards if card.body.org in members.keys)
    valid = KnownKey(is_organisation_key=True, revoked=False)
    known = [card.org for card in cards if known_key(entries, card.org, card.organisation_key) == valid]
    if is_majority(known, members):
        return ()
    return (
        f"only {len(known)} of the {len(members.members)} members that this folder knows signed that genesis file, so "
        "compare its chain id with theirs by phone",
    )
