"""The sources from which a data set was derived. It inherits their opt-outs, budgets and grants.

`vault/derivations/` has a file for each derived data set. It has only names and ids, so reading it needs no key. It
covers all versions, because an exclusion adds one, and it stays when they are removed, because a replica may return.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from pathlib import Path

from pydantic import ConfigDict, TypeAdapter, ValidationError

from node.base.types import Digest
from node.edge.vault.errors import VersionDamaged
from node.edge.vault.records import WriteFile

_FOLDER = "derivations"
_SUFFIX = ".json"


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

    def renamed(self, names: Mapping[str, str]) -> "Ancestor":
        """As an ancestor of a further data set, in which the derived one's columns have these names."""
        return replace(self, columns=tuple((own, names[name]) for own, name in self.columns if name in names))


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
