"""The workbooks and folders that became data sets. The vault has only their tables, as Parquet.

Budgets and exclusions recognize a copy of a stored file by its content. These records let them recognize its original
too. `vault/originals/` has an encrypted file for each data set, which only grows.
"""

from collections.abc import Collection
from dataclasses import dataclass
from pathlib import Path

from pydantic import ConfigDict, TypeAdapter, ValidationError

from node.base.errors import ExplainedError
from node.base.ports import Sealer
from node.base.types import Digest
from node.edge.vault.errors import VersionDamaged
from node.edge.vault.records import WriteFile

_FOLDER = "originals"
_SUFFIX = ".originals"
SEALED_PATTERN = f"{_FOLDER}/*{_SUFFIX}"

Identity = tuple[int, Digest]
"""The size and the `data_digest` of a file or folder."""


@dataclass(frozen=True, slots=True)
class Original:
    """A workbook or folder, and the table that was made from it."""

    identity: Identity
    table: Digest
    """The SHA-256 of the Parquet file, before any excluded persons were removed."""
    has_inferred_types: bool = False
    """See `Stream.has_inferred_types`."""


_RECORD = TypeAdapter(
    tuple[Original, ...], config=ConfigDict(ser_json_bytes="hex", val_json_bytes="hex", defer_build=True)
)


class Originals:
    """The files. Methods block, and raise `OSError` and `VersionDamaged`."""

    def __init__(self, vault: Path, sealer: Sealer, write: WriteFile) -> None:
        self._folder = vault / _FOLDER
        self._sealer = sealer
        self._write = write

    def add(self, name: str, original: Original) -> None:
        """Record an original of a data set. Hold `ExclusionStore.locked`."""
        originals = self._read(name)
        if original in originals:
            return
        self._folder.mkdir(mode=0o700, exist_ok=True)
        path = self._path(name)
        self._write(path, self._sealer.seal(path.name, _RECORD.dump_json((*originals, original))))

    def of_data_set(self, name: str) -> set[Identity]:
        """The originals of all its versions."""
        return {original.identity for original in self._read(name)}

    def inferred_tables(self, name: str) -> set[Digest]:
        """The SHA-256 of each of its tables whose types the conversion inferred."""
        return {original.table for original in self._read(name) if original.has_inferred_types}

    def of_tables(self, tables: Collection[Identity]) -> set[Identity]:
        """The originals of these tables, under whichever name they were added."""
        digests = {digest for _, digest in tables}
        names = [path.stem for path in self._folder.glob(f"*{_SUFFIX}")]
        return {original.identity for name in names for original in self._read(name) if original.table in digests}

    def _read(self, name: str) -> tuple[Original, ...]:
        path = self._path(name)
        try:
            return _RECORD.validate_json(self._sealer.open(path.name, path.read_bytes()))
        except FileNotFoundError:
            return ()
        except (ValidationError, ExplainedError) as error:
            raise VersionDamaged(
                f"the list of the files that {name} was added from is damaged: restore {path} from a backup. Without "
                "one, delete it, and add those files again"
            ) from error

    def _path(self, name: str) -> Path:
        return self._folder / f"{name}{_SUFFIX}"
