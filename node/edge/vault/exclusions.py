"""The persons that are excluded from each data set, and the data that may no longer be used because it has them.

`vault/exclusions/` has an encrypted record for each data set. Its folder `retired/` has a file for each fingerprint of
a version and each commitment to a file that may not be used. Those hold only the data set's name, and need no key.
"""

import os
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path

from pydantic import ConfigDict, TypeAdapter, ValidationError

from node.base.errors import ExplainedError
from node.base.locks import take_lock
from node.base.messages import Message
from node.base.ports import Sealer
from node.base.types import Digest
from node.edge.vault.errors import Busy, VersionDamaged
from node.edge.vault.pauses import PAUSES
from node.edge.vault.records import WriteFile

_FOLDER = "exclusions"
_SUFFIX = ".ids"
SEALED_PATTERN = f"{_FOLDER}/*{_SUFFIX}"


@dataclass(frozen=True, slots=True, repr=False)
class IdList:
    """The ids of one exclusion."""

    column: str
    ids: tuple[str, ...]
    by: str = ""
    """`codes` or `labels`, if the user has said which the ids are in a column with value labels."""


@dataclass(frozen=True, slots=True)
class Overlap:
    """Another data set that an exclusion has paused, and the ids that it has or may have."""

    name: str
    ids: IdList


@dataclass(frozen=True, slots=True)
class ChoiceCount:
    """What an exclusion removed from the rows of a REDCap export that one choice of `form=` and `event=` reads."""

    form: str
    event: str
    """Each is empty for the default."""
    rows: int
    records: int


@dataclass(frozen=True, slots=True)
class Filtered:
    """A table that was made from another by removing persons. Tables are named by their SHA-256."""

    table: Digest
    parent: Digest
    lists: int
    """How many of the data set's lists were applied."""
    rows: int
    """How many rows were removed, here and from its ancestors. A private job counts them, with weight 0."""
    values: tuple[tuple[str, int], ...]
    """Likewise the number of distinct values of each column, for a job with a privacy unit."""
    root: Digest | None = None
    """The fingerprint of the table's version, once it has one."""
    choices: tuple[ChoiceCount, ...] = ()
    """The counts of each exclusion, here and in its ancestors. Empty unless the table is a REDCap export."""


@dataclass(frozen=True, slots=True)
class Exclusions:
    """What is known about one data set. It only grows."""

    lists: tuple[IdList, ...] = ()
    read_as: tuple[str, ...] = ()
    retired: tuple[tuple[int, Digest], ...] = ()
    """The size and SHA-256 of each table that has one of the persons, and the `Identity` of each original."""
    filtered: tuple[Filtered, ...] = ()
    seen: frozenset[tuple[str, str, str | None]] = frozenset()
    """See `node.tables.ids.Matches`."""
    unsearched: frozenset[tuple[int, Digest]] = frozenset()
    """Like `retired`, for tables that may have one of the persons: removed versions, and derived ones that paused."""
    cleared: tuple[tuple[Digest, int], ...] = ()
    """Each replacement from which no row had to be removed, and how many of the lists it is known to lack."""
    reached: tuple[str, ...] = ()
    """The copies and the other sources of joins that its exclusions have covered, although nobody named them."""
    overlaps: tuple[Overlap, ...] = ()

    def origin_of(self, table: Digest) -> Filtered | None:
        """How the table was made; None if no rows were removed from it."""
        return next((entry for entry in reversed(self.filtered) if entry.table == table), None)

    def descendants_of(self, table: Digest) -> set[Digest]:
        """This table, and those that differ from it only by excluded persons."""
        tables = {table}
        for entry in self.filtered:
            if entry.parent in tables:
                tables.add(entry.table)
        return tables

    def unapplied(self, root: Digest) -> tuple[IdList, ...]:
        """The lists whose persons the version with this fingerprint may still have."""
        applied = dict(self.cleared) | {entry.root: entry.lists for entry in self.filtered if entry.root}
        return self.lists[applied.get(root, 0) :]

    def ids(self) -> set[tuple[str, str]]:
        """Each excluded id, after its column."""
        return {(entry.column, id_) for entry in self.lists for id_ in entry.ids}


_RECORD = TypeAdapter(
    tuple[Exclusions], config=ConfigDict(ser_json_bytes="hex", val_json_bytes="hex", defer_build=True)
)


def retired_by(vault: Path, fingerprint: Digest) -> str | None:
    """The data set whose exclusions rule out this version or approved file; None if it may be used."""
    try:
        return (vault / _FOLDER / "retired" / fingerprint.hex()).read_text()
    except FileNotFoundError:
        return None


def all_retired(vault: Path) -> dict[str, list[Digest]]:
    """The fingerprints that the exclusions of each data set rule out."""
    retired: dict[str, list[Digest]] = {}
    for marker in sorted((vault / _FOLDER).glob(f"retired/{'[0-9a-f]' * 64}")):
        retired.setdefault(marker.read_text(), []).append(Digest(bytes.fromhex(marker.name)))
    return retired


def has_exclusions(vault: Path) -> bool:
    """Whether any data is retired, or has ever been paused."""
    return any(path.exists() for path in _marker_folders(vault))


@lru_cache
def _marker_folders(vault: Path) -> tuple[Path, Path]:
    """Cached, because the gate asks before every chunk, and joining paths costs more than the system calls."""
    return vault / _FOLDER / "retired", vault / PAUSES


class ExclusionStore:
    """The files. Methods block, and raise `OSError` and `VaultError`."""

    def __init__(self, vault: Path, sealer: Sealer, write: WriteFile) -> None:
        self._vault = vault
        self._folder = vault / _FOLDER
        self._sealer = sealer
        self._write = write

    def all(self) -> dict[str, Exclusions]:
        """The records by data set."""
        names = {path.stem for path in self._folder.glob(f"*{_SUFFIX}")} | set(all_retired(self._vault))
        return {name: self.read(name) for name in sorted(names)}

    def read(self, name: str) -> Exclusions:
        """A data set's record, which is empty if nobody is excluded."""
        path = self._folder / f"{name}{_SUFFIX}"
        try:
            return _RECORD.validate_json(self._sealer.open(path.name, path.read_bytes()))[0]
        except FileNotFoundError:
            if name not in all_retired(self._vault):
                return Exclusions()
            problem = "missing"
        except ValidationError, ExplainedError:
            problem = "damaged"
        raise VersionDamaged(
            Message.of(
                "the list of persons excluded from {name} is {problem}: restore {path} from a backup. Without one, "
                "stop the daemon, delete {folder}, and repeat every {lepton data exclude}",
                name=name,
                problem=problem,
                path=path,
                folder=self._folder,
            )
        )

    def keep(self, name: str, exclusions: Exclusions) -> None:
        """Replace a data set's record. Hold `locked` from reading it until then."""
        path = self._folder / f"{name}{_SUFFIX}"
        self._write(path, self._sealer.seal(path.name, _RECORD.dump_json((exclusions,))))

    def retire(self, fingerprint: Digest, name: str) -> None:
        """Rule out a version or an approved file for good."""
        (self._folder / "retired").mkdir(mode=0o700, exist_ok=True)
        self._write(self._folder / "retired" / fingerprint.hex(), name.encode())

    def retired_by(self, fingerprint: Digest) -> str | None:
        """See the function `retired_by`."""
        return retired_by(self._vault, fingerprint)

    @contextmanager
    def locked(self, name: str) -> Iterator[None]:
        """Keep other commands from adding a version of the data set, which could miss a new list. Raises `Busy`."""
        self._vault.mkdir(mode=0o700, parents=True, exist_ok=True)
        self._folder.mkdir(mode=0o700, exist_ok=True)
        path = self._folder / f"{name}.lock"
        busy = f"another command is adding a version of {name}: wait for it to finish"
        with ExitStack() as stack:
            try:
                stack.callback(os.close, lock := take_lock(path))
            except BlockingIOError as error:
                raise Busy(busy) from error
            # Its last holder may have deleted the file after this process opened it.
            if not os.fstat(lock).st_nlink:
                raise Busy(busy)
            stack.callback(path.unlink, missing_ok=True)
            yield
