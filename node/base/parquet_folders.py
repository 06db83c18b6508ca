"""Lists the parts of a Parquet table that Spark, Hive, Dask or pyarrow wrote as a folder, without parsing them."""

import os
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import islice
from pathlib import Path
from typing import Final
from urllib.parse import unquote

from node.base.errors import ExplainedError
from node.base.file_limits import PARQUET_FOLDER_ENTRIES_MAX, OversizedError
from node.base.output_links import require_no_output_link
from node.base.table_formats import plain_suffix, table_kind, writable_suffix

_NULL_PARTITION: Final = "__HIVE_DEFAULT_PARTITION__"
_CLUTTER: Final = ("Thumbs.db", "desktop.ini", "$folder$")
"""Endings of the files that Windows and S3 tools add."""
_VERSIONED: Final = {"_delta_log": "Delta Lake", ".hoodie": "Hudi", "metadata": "Iceberg"}
"""Such a folder also keeps the parts with deleted and replaced rows. Only its log tells which are current."""
_ICEBERG_LOG: Final = "[v0-9]*.metadata.json*"
_FIRST_FILES: Final = 3
_UNFINISHED: Final = "_temporary"


class PartsError(ExplainedError):
    """A folder is not one Parquet table."""


@dataclass(frozen=True, slots=True)
class Part:
    """One file of a table."""

    path: Path
    name: str
    """Its path in the folder."""
    size_bytes: int
    partition: tuple[tuple[str, str | None], ...]
    """(column, value) for each of its folders that is named like `year=2024`."""


def list_parts(folder: Path) -> tuple[Part, ...]:
    """The parts, in the order of their paths. Raises `PartsError`, `OSError`."""
    paths = sorted(_data_files(folder))
    _require_current({folder, *(path.parent for path in paths)}, folder)
    parts = []
    for path in paths:
        name = path.relative_to(folder)
        require_no_output_link(path)
        if not _is_parquet(path):
            raise PartsError(
                f"{folder} is a folder, which is read as one table only if all its files are Parquet, but {name} is "
                "not. Name a single file, or move that one out"
            )
        parts.append(Part(path, name.as_posix(), path.stat().st_size, tuple(_partition(name))))
    if not parts:
        raise PartsError(f"{folder} is a folder without Parquet files: name a table")
    return tuple(parts)


def is_parquet_folder(path: Path) -> bool:
    """Whether a folder seems to hold a Parquet table. It looks at only a few files, so `list_parts` may still fail."""
    try:
        return path.is_dir() and any(map(_is_parquet, islice(_data_files(path), _FIRST_FILES)))
    except (OSError, PartsError):
        return False


def is_table_path(path: Path) -> bool:
    """Whether a path is a folder of Parquet parts, or a file that is named as a table."""
    return is_parquet_folder(path) if path.is_dir() else table_kind(path.name) is not None


def suffix_of_pieces(table: Path) -> str:
    """The extension for the files into which a table is divided."""
    return ".parquet" if table.is_dir() else writable_suffix(plain_suffix(table.name))


def _require_current(folders: set[Path], named: Path) -> None:
    """The user may have named a partition of a table, or a folder above it, so the marks may be at any level."""
    enclosing = {above for folder in map(Path.resolve, folders) for above in (folder, *folder.parents)}
    root = named.resolve()
    while "=" in root.name:
        root = root.parent
    for folder in sorted(enclosing):
        _require_unversioned(folder)
        # Further up, it belongs to another export.
        is_writing = folder.is_relative_to(root) and os.path.isdir(folder / _UNFINISHED)
        if is_writing and not (folder / "_SUCCESS").exists():
            raise PartsError(
                f"{folder} has {_UNFINISHED} but no _SUCCESS, so its export is unfinished: wait, or repeat it"
            )


def _require_unversioned(folder: Path) -> None:
    for entry, system in _VERSIONED.items():
        if os.path.isdir(folder / entry) and (system != "Iceberg" or any((folder / entry).glob(_ICEBERG_LOG))):
            raise PartsError(
                f"{folder} is a table of {system}, whose files may include deleted rows: export its current version "
                "as plain Parquet, to a folder outside it"
            )


def _data_files(folder: Path) -> Iterator[Path]:
    """Follows links, because the sandbox presents a folder as links. The limit on entries ends a loop of them."""
    pending, entries = [folder], 0
    while pending:
        parent = pending.pop()
        for name in sorted(os.listdir(parent), key=lambda name: not name.endswith(".parquet")):
            entries += 1
            if entries > PARQUET_FOLDER_ENTRIES_MAX:
                error = OversizedError(PARQUET_FOLDER_ENTRIES_MAX, "files and folders", "write fewer, larger parts")
                raise PartsError(f"{folder} {error}")
            if _is_ignored(name):
                continue
            if (parent / name).is_dir():
                pending.append(parent / name)
            else:
                yield parent / name


def _is_ignored(name: str) -> bool:
    """As in Spark, which writes `_SUCCESS` and `.part-0.crc`, but also partitions such as `_year=2024`."""
    return name.startswith(".") or (name.startswith("_") and "=" not in name) or name.endswith((*_CLUTTER, ".crc"))


def _is_parquet(path: Path) -> bool:
    """Hive's and Athena's parts have no extension."""
    if not path.is_file():
        return False
    with path.open("rb") as file:
        return path.suffix.lower() == ".parquet" or file.read(4) == b"PAR1"


def _partition(name: Path) -> Iterator[tuple[str, str | None]]:
    for folder in name.parts[:-1]:
        column, is_pair, value = os.fsencode(folder).decode(errors="replace").partition("=")
        if column and is_pair:
            yield unquote(column), None if value in ("", _NULL_PARTITION) else unquote(value)
