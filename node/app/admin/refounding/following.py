"""Moves a folder to a successor that exists already: that of an absent member, or a backup from before."""

from pathlib import Path

from node.app.admin.refounding.step import Refounding, Step, describe_block, own_ledger, own_votes
from node.app.consent.lifecycle.retirement import NAME_DIGITS, RetiredChain
from node.app.consent.lifecycle.stored_approvals import end_work
from node.app.consent.lifecycle.time_reset import end_expired
from node.app.folder.settings import Folder
from node.base.types import GENESIS_HEIGHT, Genesis, Height, OrgId, Predecessor, predecessor_of
from node.edge.storage import read_genesis
from node.ledger import system
from node.ledger.contracts import membership
from node.ledger.contracts.contract import view
from node.ledger.errors import RefoundingRefused
from node.ledger.genesis import verify_genesis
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
    risks, lost = ((), ()) if is_chosen else _compare(folder, org, genesis, predecessor)
    if not is_chosen and retired.successor not in (None, chain.hex()):
        risks += (f"this member has signed another successor, {(retired.successor or '')[:NAME_DIGITS]}",)
    has_never_voted = not is_chosen and org not in founders and not own_votes(folder, old.body.digest).is_restored

    def perform() -> None:
        if old.body.digest != chain:
            retired.retire()
            end_work(folder)
            end_expired(folder, org, old_ms=_ledger_time_ms(folder), new_ms=genesis.body.time_ms)
            retired.choose(chain, signed=GENESIS_HEIGHT if has_never_voted else None)
            retired.switch(genesis, lambda: None)

    archive = str(retired.archive.root)
    result = Refounding("installed", founders, org in founders, (), predecessor.height, chain.hex(), lost, archive)
    question = f"Retire this chain for good, and follow chain {chain.hex()}, which {', '.join(founders)} founded?"
    return Step(result, perform, "" if is_chosen else question, risks)


def _ledger_time_ms(folder: Folder) -> int:
    with own_ledger(folder) as ledger:
        return 0 if ledger is None else system.head(ledger).time_ms


def _compare(
    folder: Folder, org: OrgId, genesis: Genesis, predecessor: Predecessor
) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """The risks of following, and this member's blocks that the successor lacks."""
    advice = f"so compare its chain id, {genesis.body.digest.hex()}, with the other members' by phone"
    with own_ledger(folder) as ledger:
        # The first members, such as a sole founder, can sign anything long after they have stopped being a majority.
        if ledger is None:
            return (f"this folder has no ledger to check the signers of that genesis file against, {advice}",), ()
        doubt, top = _why_unknown(ledger, org, genesis), ledger.height()
        risks: tuple[str, ...] = () if doubt is None else (f"{doubt}, {advice}",)
        last = ledger.certified_header(predecessor.height)
        if top > predecessor.height + 1 or (last is not None and last.header.digest != predecessor.block):
            # One more block can have become final here alone, but no round of a job fits into it.
            risks += (f"this member's ledger has final blocks up to height {top} that the successor lacks",)
        heights = range(predecessor.height + 1, top + 1)
        blocks = (ledger.block(Height(height)) for height in heights[:LISTED_BLOCKS_MAX])
        lost = [describe_block(certified.block) for certified in blocks if certified is not None]
        return risks, (*lost, *([f"all other blocks up to {top}"] if len(lost) < len(heights) else []))


def _why_unknown(state: Readable, org: OrgId, genesis: Genesis) -> str | None:
    """Why this ledger doesn't show that a majority signed the genesis; None if it does."""
    entries, members = view(state, membership.NAME), system.quorums(state).next
    if org not in members.keys:
        return "this folder's ledger ends before it joined or after it left"
    known = [
        card.org
        for card in (card.body for card in genesis.body.cards if card.body.org in members.keys)
        if (newest := membership.card_of(entries, card.org)) is not None
        and newest.body.organisation_key == card.organisation_key
        and not membership.is_revoked(entries, card.org, card.organisation_key)
    ]
    if is_majority(known, members):
        return None
    return f"only {len(known)} of the {len(members.members)} members that this folder knows signed that genesis file"
