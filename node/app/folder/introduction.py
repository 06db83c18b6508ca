"""Introductions, which let a member that is far behind find the current members and their history.

An introduction comes from the member whose certificate an invite pins, or from this member's own ledger. The folder
keeps the last one in `peers/introduction`, so that it outlasts both the inviter and the ledger.
"""

from dataclasses import dataclass
from pathlib import Path

from node.app.folder.creation import PEERS_MAX
from node.app.folder.settings import Folder
from node.base.codec import DecodeError, decode, encode
from node.base.messages import Message
from node.base.ports import ChainReader, LinkError, StateReader
from node.base.types import Card, Digest, Header, is_org_id
from node.edge.storage import PRIVATE_MODE, make_private_folder, write_atomically
from node.ledger.cards import ADDRESSES_MAX
from node.ledger.contracts import membership
from node.ledger.contracts.contract import view
from node.ledger.system import head, members_at


@dataclass(frozen=True, slots=True)
class Introduction:
    """The network at a recent block."""

    chain: Digest
    checkpoint: Header | None
    """That block's header; None before the first block."""
    cards: tuple[Card, ...]
    """Those of the members and candidates."""


@dataclass(frozen=True, slots=True)
class Votes:
    """How far an applicant's admission has come."""

    counted: int
    needed: int


@dataclass(frozen=True, slots=True)
class Report:
    """What an inviter tells an applicant."""

    introduction: Introduction
    votes: Votes


@dataclass(frozen=True, slots=True)
class Inviter:
    """The join port at which this member has applied."""

    address: str
    certificate: bytes
    """DER. The invite has pinned it."""


@dataclass(frozen=True, slots=True)
class StoredIntroduction:
    """The content of `peers/introduction`."""

    introduction: Introduction
    inviter: Inviter | None
    """None if it is from this member's own ledger."""


def introduction_of(chain: Digest, state: StateReader, blocks: ChainReader) -> Introduction:
    """The network at this ledger's last block."""
    entries = view(state, membership.NAME)
    certified = blocks.certified_header(head(state).height)
    cards = []
    for org, _ in membership.statuses(entries):
        card = membership.card_of(entries, org)
        if card is None or not membership.may_connect(entries, org):
            continue
        if card.body.tls_certificate in membership.certificates_of(entries, org):
            cards.append(card)
    return Introduction(chain, None if certified is None else certified.header, tuple(cards))


def parse_report(raw: bytes, chain: Digest) -> Report:
    """Decode an inviter's report and check its limits. Raises `LinkError`."""
    try:
        report = decode(Report, raw)
    except DecodeError as error:
        raise LinkError(f"the inviting member sent a malformed report: {error}") from error
    introduction = report.introduction
    if introduction.chain != chain or (introduction.checkpoint is not None and introduction.checkpoint.chain != chain):
        raise LinkError("the inviting member reported on another network than the invite names")
    bodies = [card.body for card in introduction.cards]
    if len(bodies) > PEERS_MAX or any(
        not is_org_id(body.org) or len(body.addresses) > ADDRESSES_MAX for body in bodies
    ):
        raise LinkError("the inviting member sent an invalid list of members")
    return report


def is_fork(introduction: Introduction, state: StateReader, blocks: ChainReader) -> bool:
    """Whether this ledger has another block at the checkpoint's height. Raises `OSError`.

    A checkpoint above the ledger is left to the download, which fetches the headers between them.
    """
    checkpoint = introduction.checkpoint
    if checkpoint is None or checkpoint.height > blocks.height():
        return False
    certified = blocks.certified_header(checkpoint.height)
    if certified is not None:
        return certified.header.digest != checkpoint.digest
    # A ledger that began with a later snapshot lacks the header, but knows who voted on that block.
    members = members_at(state, checkpoint.height)
    return members is None or members.digest != checkpoint.members


def fork_message(introduction: Introduction) -> str:
    """What to tell the operator if the introduction's checkpoint is on another history than the ledger."""
    assert introduction.checkpoint is not None, "only a checkpoint shows a fork"
    return Message.error(
        "download-forked",
        "Fork: the inviting member's block {goal} is on another history than this member's ledger. Compare the roster "
        "code with other members. If theirs is the same, run {lepton network join} with an invite from one of them. "
        "Otherwise, share no data, and join again in a new folder.",
        goal=introduction.checkpoint.height,
    )


def introduction_file(root: Path) -> Path:
    """Where the member in `root` keeps its last introduction."""
    return Folder(root).peers / "introduction"


def read_introduction(root: Path, chain: Digest) -> StoredIntroduction | None:
    """The stored introduction to this network, if any. Raises `OSError`.

    A damaged one counts as none, because the daemon writes it again from its ledger.
    """
    try:
        stored = decode(StoredIntroduction, introduction_file(root).read_bytes())
    except FileNotFoundError, DecodeError:
        return None
    return stored if stored.introduction.chain == chain else None


def write_introduction(root: Path, stored: StoredIntroduction) -> None:
    """Replace the stored introduction. Raises `OSError`."""
    make_private_folder(Folder(root).peers)
    write_atomically(introduction_file(root), encode(stored), mode=PRIVATE_MODE)
