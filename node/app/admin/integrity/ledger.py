"""Verifies the ledger's state and blocks against their certificates.

Each part has its own reader, because SQLite's write-ahead log grows for as long as one is open.
"""

from collections.abc import Callable, Iterator
from contextlib import closing
from functools import partial

from node.app.admin.integrity.stores import STATE_ERRORS, Damage, Part, Stores
from node.base.messages import Message
from node.edge.storage import SqliteReader
from node.ledger import system
from node.ledger.pruned import verify_heights, verify_state

BLOCKS_PER_PART = 32


def ledger_parts(stores: Stores) -> Iterator[Part]:
    """The state, the blocks from the newest down, and the file's structure."""
    yield partial(_verify, stores, verify_state)
    try:
        with closing(SqliteReader(stores.folder.ledger, frozen=True)) as reader:
            # Damage can make either one huge.
            height = min(reader.height(), system.head(reader).height)
    except STATE_ERRORS:
        return  # The first part reports it.
    for top in range(height, 0, -BLOCKS_PER_PART):
        heights = range(max(0, top - BLOCKS_PER_PART) + 1, top + 1)
        yield partial(_verify, stores, partial(_verify_blocks, heights))
    # Last, because it cannot be divided: the doctor gets here in time only in a small ledger.
    yield partial(_verify, stores, SqliteReader.verify_structure)


REPAIR_ADVICE = Message.of(
    "stop the daemon, run: {lepton chain repair}, and start it again. Without other members, restore a backup"
)


def _verify_blocks(heights: range, reader: SqliteReader) -> None:
    verify_heights(reader, reader, heights)


def _verify(stores: Stores, verify: Callable[[SqliteReader], None]) -> Iterator[Damage]:
    path = stores.folder.ledger
    if not path.exists():
        # A stopped member needs no ledger: it fetches one when it starts.
        if stores.loaded:
            advice = "restart the daemon, which fetches it again. Without other members, restore a backup"
            yield Damage(path, Message.of("{path} is missing", path=path), advice)
        return
    try:
        with closing(SqliteReader(path, frozen=True)) as reader:
            verify(reader)
    except STATE_ERRORS as error:
        yield Damage(path, Message.of("{path} is damaged: {error}", path=path, error=error), REPAIR_ADVICE)
