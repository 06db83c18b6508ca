"""Checks that this release can read a member's folder, before anything in it is changed or called damaged."""

from collections.abc import Callable, Iterator
from contextlib import closing
from functools import partial
from pathlib import Path

from node.app.folder.settings import FOLDER_TAG, Folder
from node.base.codec import DecodeError
from node.edge.storage import (
    FileError,
    NewerFormat,
    SqliteReader,
    read_card,
    read_genesis_draft,
)
from node.edge.storage.formats import check_protocol, check_tag
from node.edge.storage.keys import KEYS_FOLDER, read_encrypted_key
from node.edge.storage.votelog import check_vote_log_format
from node.ledger import protocol


def newer_files(folder: Folder) -> Iterator[NewerFormat]:
    """Yield an error for each file that needs a newer release. Reads only, and ignores missing and damaged files."""
    checks: list[Callable[[], object]] = [
        lambda: check_tag(folder.root, folder.format.read_bytes(), FOLDER_TAG),
        partial(read_genesis_draft, folder.genesis),
        partial(read_card, folder.card),
        *(partial(read_encrypted_key, path) for path in sorted((folder.root / KEYS_FOLDER).glob("*.key"))),
        partial(check_vote_log_format, folder.votes),
        partial(_check_ledger, folder.ledger),
    ]
    for check in checks:
        try:
            check()
        except NewerFormat as error:
            yield error
        except FileError, OSError, DecodeError:
            continue


def require_supported_formats(folder: Folder) -> None:
    """Raise `NewerFormat` if any file needs a newer release."""
    for error in newer_files(folder):
        raise error


def _check_ledger(path: Path) -> None:
    with closing(SqliteReader(path, frozen=True)) as reader:
        check_protocol(path, protocol.in_force(reader))
