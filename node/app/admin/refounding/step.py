"""What one run of `lepton network refound` will do, and what the member's own files say about the old chain."""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from typing import Any

from node.app.folder.settings import Folder
from node.base.codec import decode
from node.base.types import Block, Digest, PeerMessage
from node.core.consensus import ConsensusMessage, height_of
from node.edge.storage import FileVoteLog, SqliteReader

_MESSAGE: Any = PeerMessage


@dataclass(frozen=True, slots=True)
class Refounding:
    """The state of a refounding after this member's step."""

    state: str
    """`retired` while founders have yet to retire the old chain, `signed` while they have yet to sign, then
    `installed`."""
    founders: tuple[str, ...]
    is_founder: bool
    """Whether this member is one. Any other must be admitted again."""
    waiting_for: tuple[str, ...]
    height: int
    """The old chain's last block. Until all founders have retired, one of them may still add a higher one."""
    chain: str | None
    """The successor's id; None until all founders have retired."""
    not_carried: tuple[str, ...]
    archive: str
    """The folder that has the old ledger and genesis file once the successor is installed."""


@dataclass(frozen=True, slots=True)
class Step:
    """A verified step that has changed nothing yet."""

    result: Refounding
    perform: Callable[[], None]
    """Blocks, and raises `OSError`. It can be planned and performed again after an interruption."""
    question: str = ""
    """What the operator must confirm; empty if it only completes what was confirmed before."""
    risks: tuple[str, ...] = ()
    """Why the network might fork. The operator must accept these explicitly."""


@contextmanager
def own_ledger(folder: Folder) -> Iterator[SqliteReader | None]:
    """The member's ledger; None if it has no block."""
    if not folder.ledger.exists():
        yield None
        return
    with closing(SqliteReader(folder.ledger, frozen=True)) as reader:
        yield reader if reader.height() > 0 else None


@dataclass(frozen=True, slots=True)
class OwnVotes:
    """What the member's vote log says."""

    last: tuple[ConsensusMessage, ...]
    """What it signed at the highest height."""
    is_restored: bool
    """Whether the log was lost, and no block has shown since that the chain still runs. The folder may then be from
    before a refounding, in which its keys have signed and voted."""


def own_votes(folder: Folder, chain: Digest) -> OwnVotes:
    """Raises `StoreError`."""
    log = FileVoteLog.open(folder.votes, chain)
    try:
        silence, last = log.silence, tuple(decode(_MESSAGE, entry) for entry in log.entries())
    finally:
        asyncio.run(log.close())
    if silence is None:
        return OwnVotes(last, is_restored=True)
    with own_ledger(folder) as ledger:
        height = 0 if ledger is None else ledger.height()
    is_silent = silence.until > max([height + 1, *map(height_of, last)])
    return OwnVotes(last, is_silent or (silence.recovered_at is not None and silence.recovered_at >= height))


def describe_block(block: Block) -> str:
    """The height and the calls of a block, for the operator."""
    calls = sorted({f"{tx.body.contract}.{tx.body.method} by {tx.body.org}" for tx in block.transactions})
    return f"block {block.header.height} ({', '.join(calls) or 'empty'})"
