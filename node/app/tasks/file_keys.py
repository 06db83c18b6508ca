"""Gives the member's own commands and its dashboard the keys of task files, without a passphrase if the daemon runs."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import cache
from pathlib import Path

from node.app.folder.settings import Folder
from node.base.crypto.task_files import task_key
from node.base.extras import optional_imports
from node.edge.rpc import OperatorError, topics
from node.edge.storage import load_data_keys
from node.engine.tasks.cipher import TaskKeys
from node.engine.tasks.own_inputs import DataKeys
from node.ledger.state import Readable

with optional_imports("grpc"):
    from node.edge.rpc.client import query_blocking

_daemons: dict[Path, DataKeys] = {}
"""Those in this process. A blocking call from their own event loop would never get an answer."""


@contextmanager
def providing_keys(folder: Folder, data_keys: DataKeys) -> Iterator[TaskKeys]:
    """Let this process read the folder's task files while its daemon runs."""
    root = folder.root.resolve()
    _daemons[root] = data_keys
    try:
        yield lambda: [task_key(key) for key in data_keys()]
    finally:
        _daemons.pop(root, None)


def daemon_data_keys(root: Path) -> Sequence[bytes] | None:
    """The secrets of the member's data keys, if its daemon runs in this process."""
    data_keys = _daemons.get(root.resolve())
    return None if data_keys is None else data_keys()


def read_task_keys(folder: Folder, _state: Readable) -> list[str]:
    """The daemon's answer to a command. Only the folder's owner can use its socket."""
    return [task_key(key).hex() for key in _daemons[folder.root.resolve()]()]


def task_keys(root: Path, passphrase: Callable[[], str]) -> TaskKeys:
    """The keys are loaded at their first use, which blocks, and may raise `FileError` for the passphrase."""

    @cache
    def load() -> Sequence[bytes]:
        if (data_keys := daemon_data_keys(root)) is not None:
            return [task_key(key) for key in data_keys]
        with suppress(OperatorError):
            return [bytes.fromhex(key) for key in query_blocking(root, topics.TASK_KEYS)]
        return [task_key(key.secret) for key in load_data_keys(root, passphrase())]

    return load
