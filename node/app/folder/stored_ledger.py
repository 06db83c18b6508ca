"""Reads a member's ledger from its file, whether or not the daemon is running."""

from collections.abc import Iterator
from contextlib import closing, contextmanager

from node.app.folder.settings import Folder
from node.base.ports import StateReader
from node.edge.storage import SqliteReader
from node.ledger.memory import MemoryState
from node.ledger.state import Readable
from node.ledger.system import HEAD_KEY, head


@contextmanager
def stored_ledger(folder: Folder) -> Iterator[StateReader]:
    """The state at this moment; an empty one if the folder has no ledger. Raises `OSError`."""
    if not folder.ledger.exists():
        yield MemoryState()
        return
    with closing(SqliteReader(folder.ledger, frozen=True)) as state:
        yield state


def has_blocks(state: Readable) -> bool:
    """Whether the state is later than a genesis."""
    return state.get(HEAD_KEY) is not None and head(state).height > 0
