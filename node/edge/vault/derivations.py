"""The sources from which a data set was derived. It inherits their opt-outs, budgets and grants.

`vault/derivations/` has a file for each derived data set. It has only names and ids, so reading it needs no key. It
covers all versions, because an exclusion adds one, and it stays when they are removed, because a replica may return.
A data set that a linkage matched also has an encrypted file there, with the id that each of its keys replaces.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path

from pydantic import ConfigDict, TypeAdapter, ValidationError

from node.base.errors import ExplainedError
from node.base.ports import Sealer
from node.base.types import Digest
from node.edge.vault.errors import VersionDamaged
from node.edge.vault.records import WriteFile

_FOLDER = "derivations"
_SUFFIX = ".json"
_KEYS_SUFFIX = ".keys"


@dataclass(frozen=True, slots=True)
class Ancestor:
    """A version of a data set whose rows a derived one has, directly or through others."""

    data: str
    """`owner/name`."""
    root: Digest
    grant: Digest | None
    """The grant under which it was fetched; None for this member's own."""
    columns: tuple[tuple[str, str], ...]
    """Each of its columns that the derived data set has, with the name there."""
    labelled: tuple[str, ...] = ()
    """Those that have value labels there, instead of codes."""
    linkage: Digest | None = None
    """The linkage through which its rows came. Its opt-outs then pass through that linkage's data set."""
    has_keys: bool = False
    """Whether that linkage replaced the ids with keys."""

    def renamed(self, names: Mapping[str, str]) -> "Ancestor":
        """As an ancestor of a further data set, in which the derived one's columns have these names."""
        return replace(self, columns=tuple((own, names[name]) for own, name in self.columns if name in names))


@dataclass(frozen=True, slots=True, repr=False)
class KeyMap:
    """The ids that the keys of a matched data set replace, and how they were read from its source."""

    columns: tuple[str, ...]
    kinds: tuple[str, ...]
    read_as: tuple[str, ...]
    ids: dict[str, str] = field(default_factory=dict)
    """The normalized id of each key. A repeated attempt adds other keys for the same ids."""


_KEY_MAP = TypeAdapter(tuple[KeyMap], config=ConfigDict(defer_build=True))
_IDS = TypeAdapter(dict[str, str], config=ConfigDict(defer_build=True))
_RECORD = TypeAdapter(
    tuple[Ancestor, ...], config=ConfigDict(ser_json_bytes="hex", val_json_bytes="hex", defer_build=True)
)


def has_derivations(vault: Path) -> bool:
    """Whether any data set is derived."""
    return (vault / _FOLDER).exists()


class Derivations:
    """The files. Methods block, and raise `OSError` and `VersionDamaged`."""

    def __init__(self, vault: Path, write: WriteFile) -> None:
        self._folder = vault / _FOLDER
        self._write = write

    def all(self) -> dict[str, tuple[Ancestor, ...]]:
        """The ancestors of each derived data set."""
        return {path.stem: self.read(path.stem) for path in sorted(self._folder.glob(f"*{_SUFFIX}"))}

    def read(self, name: str) -> tuple[Ancestor, ...]:
        """The ancestors of one of this member's data sets. It has none unless it is derived."""
        path = self._folder / f"{name}{_SUFFIX}"
        try:
            return _RECORD.validate_json(path.read_bytes())
        except FileNotFoundError:
            return ()
        except ValidationError as error:
            raise VersionDamaged(
                f"the list of the sources of {name} is damaged: restore {path} from a backup"
            ) from error

    def add(self, name: str, ancestors: Iterable[Ancestor]) -> None:
        """Extend a data set's ancestors. Call it before adding the version, so that none is ever used without them."""
        self._folder.mkdir(mode=0o700, exist_ok=True)
        record = tuple(dict.fromkeys([*self.read(name), *ancestors]))
        self._write(self._folder / f"{name}{_SUFFIX}", _RECORD.dump_json(record))


class KeyMaps:
    """The encrypted files. They are not part of any version, so no grant or replica covers them.

    A file has JSON lines: a `KeyMap`, and then the ids of each attempt. So a daemon can add ids without parsing them.
    Methods block, and raise `OSError` and `VersionDamaged`.
    """

    def __init__(self, vault: Path, sealer: Sealer, write: WriteFile) -> None:
        self._folder = vault / _FOLDER
        self._sealer = sealer
        self._write = write

    def read(self, name: str) -> KeyMap | None:
        """None if the data set has none."""
        if not (content := self._content(name)):
            return None
        first, *attempts = content.splitlines()
        try:
            (key_map,) = _KEY_MAP.validate_json(first)
            for line in attempts:
                key_map.ids.update(_IDS.validate_json(line))
        except ValidationError as error:
            raise self._damage(name) from error
        return key_map

    def add(self, name: str, reading: KeyMap, ids: bytes) -> None:
        """Add a JSON object of ids. Call it before adding the version, so that an opt-out can reach all its rows."""
        _, *attempts = self._content(name).splitlines() or [b""]
        content = b"\n".join(dict.fromkeys([_KEY_MAP.dump_json((reading,)), *attempts, ids]))
        self._folder.mkdir(mode=0o700, exist_ok=True)
        path = self._path(name)
        self._write(path, self._sealer.seal(path.name, content))

    def _content(self, name: str) -> bytes:
        path = self._path(name)
        try:
            return self._sealer.open(path.name, path.read_bytes())
        except FileNotFoundError:
            return b""
        except ExplainedError as error:
            raise self._damage(name) from error

    def _damage(self, name: str) -> VersionDamaged:
        return VersionDamaged(f"the ids of the keys of {name} are damaged: restore {self._path(name)} from a backup")

    def _path(self, name: str) -> Path:
        return self._folder / f"{name}{_KEYS_SUFFIX}"
