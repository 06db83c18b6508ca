"""Errors of a member's files.

FileError
├── FileMissing         missing or not readable
├── FileExposed         a secret file that other users of the machine can read
├── FileDamaged         incomplete, changed, or of another type
├── WrongPassphrase     the file is intact, but the passphrase is wrong
├── NoPassphrase        no passphrase was given, or an empty one
└── NotGenuine          a card or genesis file with a wrong signature or a modified readable part

StoreError (an OSError)
├── StoreMissing        the database or the vote log is missing
├── StoreBusy           another process of this member uses it
├── StoreForeign        from another chain or an older schema, or not from Lepton
└── StoreDamaged        the contents are not what was written

NewerFormat (both)      written by a newer release; not damage, so the file must be kept

Every message is one sentence that says what to do, so commands print it unchanged.
"""

import errno
import sqlite3
from pathlib import Path

from node.base.errors import ExplainedError
from node.base.messages import Message

_FULL = frozenset({errno.ENOSPC, errno.EDQUOT, errno.EFBIG})
"""Errors for a full disk, a quota, and the limit on the size of this process's files."""
_INVALID_DATABASE = frozenset({sqlite3.SQLITE_NOTADB, sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_ERROR})
"""SQLite's codes for files that are not databases, are damaged, or lack our tables."""
_FREE_SPACE = "free space on its disk, then restart the member; committed blocks and signed votes are safe"
_CHECK_DISK = "check the disk's space and health, then restart the member; committed blocks and signed votes are safe"


class FileError(ExplainedError):
    """A file of this member, or one received from another, cannot be used."""


class FileMissing(FileError):
    """The file is missing or not readable."""


class FileExposed(FileError):
    """Other users of the machine can read a secret file."""


class FileDamaged(FileError):
    """The file is incomplete, changed, or of another type."""


class WrongPassphrase(FileError):
    """The file is intact, but the passphrase is wrong."""


class NoPassphrase(FileError):
    """No passphrase was given, or an empty one."""


class NotGenuine(FileError):
    """A card or genesis file has a wrong signature, or its readable part was changed."""


class StoreError(OSError):
    """The ledger's database or the vote log cannot be used."""


class StoreDamaged(StoreError):
    """The contents are not what was written."""


class StoreForeign(StoreError):
    """The file is from another chain or an older schema, or not from Lepton."""


class StoreBusy(StoreError):
    """Another process of this member uses it."""


class StoreMissing(StoreError):
    """The file is missing."""


class NewerFormat(FileError, StoreError):
    """A newer release wrote the file."""


def cannot_write(path: Path, error: OSError) -> StoreError:
    """Build the error for a failed write, with its cause and fix."""
    advice = _FREE_SPACE if error.errno in _FULL else _CHECK_DISK
    return _with_errno(StoreError(f"cannot write {path} ({error.strerror}): {advice}"), error.errno)


def database_error(path: Path, error: sqlite3.Error | UnicodeDecodeError) -> StoreError:
    """Translate an SQLite error: a full disk, another disk failure, or an invalid database."""
    code = getattr(error, "sqlite_errorcode", sqlite3.SQLITE_ERROR) & 0xFF
    if code in _INVALID_DATABASE:
        advice = Message.of("stop the member and run `{lepton chain repair}`, or restore it from a backup")
        return StoreForeign(f"{path} is damaged or not a Lepton database ({error}): " + advice)
    advice = _FREE_SPACE if code == sqlite3.SQLITE_FULL else _CHECK_DISK
    number = {sqlite3.SQLITE_FULL: errno.ENOSPC, sqlite3.SQLITE_IOERR: errno.EIO}.get(code)
    return _with_errno(StoreError(f"cannot write {path} ({error}): " + advice), number)


def _with_errno(error: StoreError, number: int | None) -> StoreError:
    """The number decides whether the daemon stops. Passing it to the constructor would change the message."""
    error.errno = number
    return error
