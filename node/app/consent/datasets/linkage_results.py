"""The files in `DIR/linkages/`: what this member has learned in each linkage, encrypted with its data key."""

import struct
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final, Self

from node.app.consent.entries.linkages import IdSource
from node.app.folder.settings import Folder
from node.base.codec import DecodeError, decode, encode
from node.base.errors import ExplainedError
from node.base.ports import Sealer
from node.base.types import Digest
from node.edge.storage import PRIVATE_MODE, make_private_folder, write_atomically
from node.edge.storage.errors import FileError
from node.edge.storage.files import sync_folder

_RESULT: Final = ".result"
_MATCHES: Final = ".matches"


class ResultLost(ExplainedError):
    """A linkage has run, but this member cannot use its result. Running it again could give the members other keys."""


@dataclass(frozen=True, slots=True)
class NewDataSet:
    """What a linkage has added to the vault."""

    data: str | None
    """`owner/name`; None if no row remains."""
    number: int | None
    rows: int


@dataclass(frozen=True, slots=True)
class Result:
    """The outcome of one attempt."""

    attempt: Digest
    source: IdSource
    ids: int
    peer_ids: int
    shared: int | None
    """None for the member that learns nothing."""
    is_committed: bool = False
    """Whether it is final. Until then, the proposer may start another attempt."""
    is_done: bool = False
    """Whether the new data set, if there is one, is stored and registered."""
    new: NewDataSet | None = None


@dataclass(frozen=True, slots=True)
class Matches:
    """The rows of the shared persons. They are kept only until the new data set is stored."""

    attempt: Digest
    rows: bytes
    """Their positions, as little-endian 64-bit integers."""
    keys: bytes
    """The common key of each row, in a match."""

    @classmethod
    def of(cls, attempt: Digest, positions: Sequence[int], keys: Sequence[bytes]) -> Self:
        """Pack a worker's result."""
        return cls(attempt, struct.pack(f"<{len(positions)}q", *positions), b"".join(keys))


class LinkageResults:
    """Methods block, and raise `OSError` and `ResultLost`."""

    def __init__(self, folder: Folder, sealer: Sealer) -> None:
        self._directory = folder.linkages
        self._sealer = sealer

    def result(self, id_: Digest) -> Result | None:
        """That of the last attempt that this member has completed."""
        return self._read(Result, self._path(id_, _RESULT))

    def matches(self, id_: Digest, attempt: Digest) -> Matches:
        """Those of this attempt."""
        path = self._path(id_, _MATCHES)
        matches = self._read(Matches, path)
        if matches is None or matches.attempt != attempt:
            raise ResultLost(f"linkages/{path.name} is missing or outdated: propose a new linkage")
        return matches

    def keep(self, id_: Digest, result: Result, matches: Matches | None = None) -> None:
        """Store a result durably, after its matches."""
        if matches is not None:
            self._write(self._path(id_, _MATCHES), matches)
        self._write(self._path(id_, _RESULT), result)

    def discard(self, id_: Digest) -> None:
        """Delete a result that was never committed, durably."""
        path = self._path(id_, _RESULT)
        if path.exists():
            path.unlink()
            sync_folder(self._directory)

    def with_matches(self) -> list[Digest]:
        """The linkages whose matches are still stored."""
        paths = self._directory.glob("[0-9a-f]" * 64 + _MATCHES)
        return [Digest(bytes.fromhex(path.stem)) for path in paths]

    def delete_matches(self, id_: Digest) -> None:
        """Forget which rows are shared."""
        self._path(id_, _MATCHES).unlink(missing_ok=True)

    def _path(self, id_: Digest, suffix: str) -> Path:
        return self._directory / f"{id_.hex()}{suffix}"

    def _read[T](self, kind: type[T], path: Path) -> T | None:
        try:
            return decode(kind, self._sealer.open(path.name, path.read_bytes()))
        except FileNotFoundError:
            return None
        except (DecodeError, FileError) as error:
            raise ResultLost(f"linkages/{path.name} is damaged: restore it, or propose a new linkage") from error

    def _write(self, path: Path, value: object) -> None:
        make_private_folder(self._directory)
        sync_folder(self._directory.parent)
        write_atomically(path, self._sealer.seal(path.name, encode(value)), mode=PRIVATE_MODE)
