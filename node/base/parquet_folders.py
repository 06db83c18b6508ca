"""Lists the parts of a Parquet table that Spark, Hive, Dask or pyarrow wrote as a folder, without parsing them."""

import os
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from fnmatch import filter as matching
from itertools import islice
from pathlib import Path, PurePath
from typing import Final, Protocol
from urllib.parse import unquote

from node.base.errors import ExplainedError
from node.base.file_limits import PARQUET_FOLDER_ENTRIES_MAX, OversizedError
from node.base.messages import Message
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


class Folders(Protocol):
    """The folders in and around a table, on a disk or at a remote store."""

    def is_folder(self, path: PurePath) -> bool:
        """Whether it is known to be a folder."""

    def names(self, folder: PurePath) -> list[str]:
        """The names of a folder's entries."""

    def describe(self, folder: PurePath) -> str:
        """The folder's location, for messages."""


class _LocalFolders:
    """Implements `Folders`."""

    def is_folder(self, path: PurePath) -> bool:
        return os.path.isdir(path)

    def names(self, folder: PurePath) -> list[str]:
        with suppress(PermissionError):
            return os.listdir(folder)
        return []

    def describe(self, folder: PurePath) -> str:
        return str(folder)


def list_parts(folder: Path) -> tuple[Part, ...]:
    """The parts, in the order of their paths. Raises `PartsError`, `OSError`."""
    paths = sorted(_data_files(folder))
    parents = {folder, *(path.parent for path in paths)}
    require_current(map(Path.resolve, parents), folder.resolve(), _LocalFolders())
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
    except OSError, PartsError:
        return False


def is_table_path(path: Path) -> bool:
    """Whether a path is a folder of Parquet parts, or a file that is named as a table."""
    return is_parquet_folder(path) if path.is_dir() else table_kind(path.name) is not None


def suffix_of_pieces(table: Path) -> str:
    """The extension for the files into which a table is divided."""
    return ".parquet" if table.is_dir() else writable_suffix(plain_suffix(table.name))


def folders_of_parts(table: PurePath, files: Iterable[str]) -> set[PurePath]:
    """`table`, and its subfolders that hold data. `files` are the relative paths of all its files."""
    data = (name for name in files if not any(map(_is_ignored, name.split("/"))))
    return {table, *((table / name).parent for name in data)}


def require_current(parents: Iterable[PurePath], named: PurePath, folders: Folders) -> None:
    """Raise `PartsError` if the parts in `parents` belong to a versioned table or an unfinished export.

    The user may have `named` a partition of a table, or a folder above it, so the marks may be at any level.
    """
    enclosing = {above for parent in parents for above in (parent, *parent.parents)}
    root = named
    while "=" in root.name:
        root = root.parent
    for folder in sorted(enclosing):
        _require_unversioned(folder, folders)
        # Further up, it belongs to another export.
        is_writing = folder.is_relative_to(root) and folders.is_folder(folder / _UNFINISHED)
        if is_writing and "_SUCCESS" not in folders.names(folder):
            raise PartsError(
                f"{folders.describe(folder)} has {_UNFINISHED} but no _SUCCESS, so its export is unfinished: wait, or "
                "repeat it"
            )


def versioned_part_notes(file: PurePath, folders: Folders | None = None) -> tuple[str, ...]:
    """The finding for a single Parquet file within a versioned table. By default, it is on this machine."""
    folders = folders or _LocalFolders()
    for folder in file.parents:
        if system := _versioning_system(folder, folders):
            finding = Message.finding(
                "versioned-table-part",
                "{file} is one part of a table of {system}, so it may have deleted rows, and lack current ones: export "
                "the table's current version as plain Parquet, to a folder outside it",
                file=file.name,
                system=system,
            )
            return (finding,)
    return ()


def _require_unversioned(folder: PurePath, folders: Folders) -> None:
    if system := _versioning_system(folder, folders):
        raise PartsError(
            f"{folders.describe(folder)} is a table of {system}, whose files may include deleted rows: export its "
            "current version as plain Parquet, to a folder outside it"
        )


def _versioning_system(folder: PurePath, folders: Folders) -> str | None:
    for entry, system in _VERSIONED.items():
        if not folders.is_folder(folder / entry):
            continue
        if system != "Iceberg" or matching(folders.names(folder / entry), _ICEBERG_LOG):
            return system
    return None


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
