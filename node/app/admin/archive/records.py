"""The archive's format: a tag, a random key that the passphrase encrypts, and a sequence of encrypted records.

Each record is a length and a vault chunk, whose nonce is its index, so none can be changed, moved or dropped. The last
one is the summary, so a truncated archive lacks it.
"""

import enum
import secrets
import struct
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from typing import BinaryIO, Final, TypeAlias

from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from node.base.codec import DecodeError, decode, encode
from node.base.messages import Message
from node.edge.storage import FileDamaged
from node.edge.storage.formats import check_tag
from node.edge.storage.keys import WRAPPED_KEY_BYTES, unwrap_archive_key, wrap_archive_key
from node.edge.vault.chunks import SEALED_BYTES_MAX, ChunkPosition, ChunkRefused, open_chunk, seal_chunk

TAG: Final = b"lepton backup 1\n"
CONTENT_BYTES_MAX: Final = 1 << 20
_LENGTH: Final = struct.Struct(">I")
_OTHER_FORMATS: Final = {
    b"\x1f\x8b": "it may be a tar archive, which docs/operations.md#restore-a-tar-archive covers",
    b"lepton chain": Message.of("it is an export of the ledger, which `{lepton chain import elsewhere}` reads"),
}


@dataclass(frozen=True, slots=True)
class Directory:
    """A folder. Like every path in a record, `path` is relative to the member's folder."""

    path: bytes


@dataclass(frozen=True, slots=True)
class File:
    """Starts a file, and replaces an earlier one of that name. Its `Content` follows."""

    path: bytes
    modified_ms: int
    is_executable: bool


@dataclass(frozen=True, slots=True)
class Content:
    """The next part of the file."""

    data: bytes


@dataclass(frozen=True, slots=True)
class Removal:
    """An earlier file or folder was deleted while the backup ran."""

    path: bytes


@dataclass(frozen=True, slots=True)
class Link:
    """A symbolic link in `data/`."""

    path: bytes
    target: bytes


@dataclass(frozen=True, slots=True)
class Defect:
    """A file that is damaged or missing. As a record, it was so already when the backup was made."""

    file: str
    """Relative to the member's folder. It is only shown."""
    says: str


@dataclass(frozen=True, slots=True)
class Outside:
    """Something that the member uses and the archive lacks."""

    what: str
    place: str
    """An absolute path, or a URL without credentials."""


@dataclass(frozen=True, slots=True)
class Summary:
    """The last record."""

    org: str
    release: str
    time_ms: int
    """The archive has everything that was done before this time."""
    height: int
    """Of the ledger; 0 without one."""
    folder: str
    """Where the member's folder was."""
    outside: tuple[Outside, ...]


Record: TypeAlias = Directory | File | Content | Removal | Link | Defect | Summary


class _Kind(enum.IntEnum):
    """The first byte of a record."""

    DIRECTORY = 1
    FILE = 2
    CONTENT = 3
    REMOVAL = 4
    LINK = 5
    DEFECT = 6
    SUMMARY = 9


_TYPES: Final[dict[int, type[Record]]] = {
    _Kind.DIRECTORY: Directory,
    _Kind.FILE: File,
    _Kind.CONTENT: Content,
    _Kind.REMOVAL: Removal,
    _Kind.LINK: Link,
    _Kind.DEFECT: Defect,
    _Kind.SUMMARY: Summary,
}
_KINDS: Final = {type_: kind for kind, type_ in _TYPES.items()}


class RecordWriter:
    """Encrypts records into a file. Methods raise `OSError`."""

    def __init__(self, file: BinaryIO, passphrase: str) -> None:
        key = secrets.token_bytes(32)
        self._file = file
        self._key = AESGCM(key)
        self._indices = count()
        file.write(TAG + wrap_archive_key(key, passphrase))

    def write(self, record: Record) -> None:
        """Append a record."""
        plain = bytes([_KINDS[type(record)]]) + encode(record)
        sealed = seal_chunk(self._key, _position(next(self._indices)), plain)
        self._file.write(_LENGTH.pack(len(sealed)))
        self._file.write(sealed)


def read_tag(path: Path, file: BinaryIO) -> None:
    """Read the start of an archive. Raises `FileDamaged`, `NewerFormat`."""
    tag = file.read(len(TAG))
    if tag == TAG:
        return
    check_tag(path, tag, TAG)
    for start, advice in _OTHER_FORMATS.items():
        if tag.startswith(start):
            raise FileDamaged(
                Message.of("{path} is not from `{lepton backup elsewhere}`: {advice}", path=path, advice=advice)
            )
    raise FileDamaged(
        Message.of(
            "{path} is not from `{lepton backup elsewhere}`, or its start is damaged: check that it is the right file",
            path=path,
        )
    )


def read_records(path: Path, file: BinaryIO, passphrase: str) -> Iterator[Record]:
    """The records after the tag. The archive is intact only if its `Summary` is reached.

    Raises `FileDamaged`, `WrongPassphrase`, `OSError`.
    """
    key = AESGCM(unwrap_archive_key(path, file.read(WRAPPED_KEY_BYTES), passphrase))
    offset = len(TAG) + WRAPPED_KEY_BYTES
    for index in count():
        (length,) = _LENGTH.unpack(_read_exactly(path, file, _LENGTH.size))
        if length > SEALED_BYTES_MAX:
            raise _damaged(path, offset)
        try:
            plain = open_chunk(key, _position(index), _read_exactly(path, file, length))
        except ChunkRefused as error:
            raise _damaged(path, offset) from error
        record = _decoded(path, plain)
        offset += _LENGTH.size + length
        if not isinstance(record, Summary):
            yield record
            continue
        if file.read(1):
            raise _damaged(path, offset)
        yield record
        return


def _position(index: int) -> ChunkPosition:
    return ChunkPosition("backup", TAG, index, last=False)


def _read_exactly(path: Path, file: BinaryIO, size: int) -> bytes:
    content = file.read(size)
    if len(content) < size:
        raise FileDamaged(f"{path} is truncated or damaged: it ends too early; copy it again, or use another backup")
    return content


def _decoded(path: Path, plain: bytes) -> Record:
    try:
        record: Record = decode(_TYPES[plain[0]], plain[1:])
    except (LookupError, DecodeError) as error:
        raise FileDamaged(f"{path} has a record that Lepton did not write: use another backup") from error
    return record


def _damaged(path: Path, offset: int) -> FileDamaged:
    return FileDamaged(f"{path} is damaged or was modified after byte {offset:,}: copy it again, or use another backup")
