"""Inspects a file or folder before it is added to the vault: its type, files and columns."""

import zipfile
import zlib
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from tokenize import TokenError

from node.base.messages import Message
from node.base.output_links import require_no_output_link
from node.base.table_formats import TABLE_KINDS, is_compressed, plain_suffix, why_unreadable
from node.edge.vault.errors import SourceRefused
from node.edge.vault.images import find_images, require_readable_images

WORKBOOK = "xlsx"
KINDS = {**TABLE_KINDS, ".npz": "npz"}
"""The type for each file name extension. The ledger accepts no `WORKBOOK`: `data add` stores its table as Parquet."""
IMAGES = "images"
"""The type of a folder of images."""
COLUMNS_MAX = 4_096


@dataclass(frozen=True, slots=True)
class Column:
    """One column, array, or set of images."""

    name: str
    type: str
    """Arrow's name of the type (`int64`, `double`, `string`), an array's `dtype[shape]`, or `image`."""


@dataclass(frozen=True, slots=True)
class SourceFile:
    """One file of a source."""

    path: str
    """The path relative to the folder, with `/`; for a single file its name."""
    size_bytes: int


@dataclass(frozen=True, slots=True)
class Source:
    """A file or folder that can be added."""

    root: Path
    kind: str
    files: tuple[SourceFile, ...]
    """Sorted by path."""
    columns: tuple[Column, ...]
    notes: tuple[str, ...] = ()
    """Assumptions made while parsing the file, to show to the owner."""
    extras: tuple[str, ...] | None = ()
    """What the file holds besides its columns, such as an unnamed index; None if it was not inspected."""
    encoding: str = ""
    """That of its text which is not UTF-8. Only the copy of a stored version can have one."""
    row_count: int | None = None
    """For a table that was inspected."""

    @property
    def plain_bytes(self) -> int:
        """The total size of all files before encryption."""
        return sum(file.size_bytes for file in self.files)

    def read_into(self, next_buffer: Callable[[], memoryview]) -> Iterator[int]:
        """Read the concatenated files into buffers from `next_buffer`, and yield the number of bytes in each buffer.

        Every buffer but the last is filled. Raises `OSError`, or `SourceRefused` if a file's size has changed.
        """
        buffer, used = next_buffer(), 0
        for entry in self.files:
            bytes_read = 0
            with self._path(entry).open("rb", buffering=0) as file:
                while count := file.readinto(buffer[used:]):
                    bytes_read, used = bytes_read + count, used + count
                    if used == len(buffer):
                        yield used
                        buffer, used = next_buffer(), 0
            if bytes_read != entry.size_bytes:
                raise SourceRefused(
                    f"{self._path(entry)} changed while it was being read: try again when nothing is writing to it"
                )
        if used:
            yield used

    def _path(self, entry: SourceFile) -> Path:
        return self.root / entry.path if self.root.is_dir() else self.root


@dataclass(frozen=True, slots=True)
class Inspection:
    """What a file holds. `Source` documents the members."""

    columns: tuple[Column, ...]
    notes: tuple[str, ...] = ()
    extras: tuple[str, ...] = ()
    row_count: int | None = None


def open_source(path: Path) -> Source:
    """Inspect a file or folder. Raises `SourceRefused` if it cannot be added."""
    require_no_output_link(path)
    if path.is_dir():
        return _images(path)
    kind = kind_by_name(path.name)
    if kind == WORKBOOK:
        raise SourceRefused(f"{path} is a workbook, which the ledger cannot describe: store its table as Parquet")
    if advice := why_unreadable(str(path)):
        raise SourceRefused(advice)
    if kind is None:
        extensions = list(KINDS)
        raise SourceRefused(
            Message.of(
                "{file} has an unsupported file type: use {suffixes}, or a folder of images",
                file=path,
                suffixes=", ".join(extensions),
            )
        )
    try:
        size = path.stat().st_size
        if size == 0:
            raise SourceRefused(Message.of("{file} is empty", file=path))
        found = Inspection(_npz_columns(path)) if kind == "npz" else inspect_table(path, kind)
    except OSError as error:
        raise SourceRefused(f"cannot read {path}: {error.strerror or error}") from error
    require_column_count(path, found.columns)
    files = (_source_file(path.name, size),)
    return Source(path, kind, files, found.columns, found.notes, found.extras, row_count=found.row_count)


def require_column_count(path: Path, columns: Sequence[Column]) -> None:
    """Raise `SourceRefused` if the ledger cannot describe that many."""
    if not 0 < len(columns) <= COLUMNS_MAX:
        raise SourceRefused(
            Message.of(
                "{file} has {count} columns or arrays; it must have 1 to {limit}",
                file=path,
                count=len(columns),
                limit=COLUMNS_MAX,
            )
        )


def unparsed_source(path: Path) -> Source:
    """A file with an extension in `KINDS`, whatever it contains. Raises `SourceRefused`, `OSError`."""
    kind = KINDS[plain_suffix(path.name).lower()]
    return Source(path, kind, (_source_file(path.name, path.stat().st_size),), (), extras=None)


def kind_by_name(name: str) -> str | None:
    """The type of a file with this name, if the vault accepts it."""
    return KINDS.get(plain_suffix(name).lower())


def _images(folder: Path) -> Source:
    """All images in the folder. If they are in subfolders, the subfolders' names are their labels."""
    files = tuple(_source_file(name, size) for name, size in find_images(folder))
    require_readable_images(folder, [file.path for file in files])
    columns = [Column("image", "image")]
    if any("/" in file.path for file in files):
        columns.append(Column("label", "string"))
    return Source(folder, IMAGES, files, tuple(columns))


def _source_file(path: str, size_bytes: int) -> SourceFile:
    """Raises `SourceRefused` for names that cannot be stored, or that recipients could not write out."""
    try:
        path.encode()
    except UnicodeEncodeError as error:
        raise SourceRefused(f"the name {path!a} is not UTF-8: rename the file") from error
    if any(part.startswith(".") for part in path.split("/")):
        raise SourceRefused(f"{path} is a hidden file, which recipients could not extract: rename or delete it")
    return SourceFile(path, size_bytes)


def inspect_table(path: Path, kind: str, read_as: Sequence[str] = ()) -> Inspection:
    """Reads all rows, because the columns' types are published permanently."""
    # Imported here, because the daemon does not need this package.
    from node.tables import TableError, file_source, open_rows, parse_read_as
    from node.tables.compressed import is_gzip
    from node.tables.extras import extras_of

    try:
        source = file_source(path)
        if source.kind != kind:
            raise SourceRefused(
                Message.of(
                    "{file} contains {kind} data but has a {extension} extension: rename it",
                    file=path,
                    kind=source.kind,
                    extension=kind,
                )
            )
        if kind == "csv" and not is_compressed(path.name) and is_gzip(source):
            raise SourceRefused(Message.of("{file} is compressed: rename it to {name}.gz", file=path, name=path.name))
        hints = parse_read_as(read_as)
        rows = open_rows(source, read_as=hints)
        extras = () if source.parts else extras_of(source, rows, hints)
    except TableError as error:
        raise SourceRefused(str(error)) from error
    if rows.broken is not None:
        raise SourceRefused(
            Message.of("{file}, row {row}: {reason}", file=path, row=rows.broken.row, reason=rows.broken.reason)
        )
    if not rows.count:
        raise SourceRefused(Message.of("{file} has a header but no rows", file=path))
    columns = tuple(Column(name, type_) for name, type_ in rows.types.items())
    return Inspection(columns, rows.notes, extras, rows.count)


def _npz_columns(path: Path) -> tuple[Column, ...]:
    try:
        with zipfile.ZipFile(path) as archive:
            return tuple(_npy_column(path, archive, name) for name in sorted(archive.namelist()))
    except (zipfile.BadZipFile, ValueError, RuntimeError) as error:
        # For a damaged archive, Python may also raise errors about passwords or unknown formats.
        raise SourceRefused(Message.of("{file} is not a valid NPZ file: {reason}", file=path, reason=error)) from error


def _npy_column(path: Path, archive: zipfile.ZipFile, name: str) -> Column:
    """Read an array's header and verify its checksum. Refuses arrays of Python objects, which could run code."""
    import numpy as np

    if not name.endswith(".npy"):
        raise SourceRefused(f"{path} contains {name!r}, which is not an array")
    try:
        with archive.open(name) as member:
            version = np.lib.format.read_magic(member)
            read = np.lib.format.read_array_header_1_0 if version == (1, 0) else np.lib.format.read_array_header_2_0
            shape, _, dtype = read(member)
            # The archive's checksum is verified at the end of each member.
            while member.read(1 << 20):
                pass
    except (ValueError, EOFError, TokenError, zlib.error) as error:
        raise SourceRefused(f"{name} in {path} is not a valid array: {error}") from error
    if dtype.hasobject:
        raise SourceRefused(
            Message.of(
                "{name} in {file} contains Python objects: save numbers or fixed-length strings", name=name, file=path
            )
        )
    return Column(name.removesuffix(".npy"), f"{dtype}[{','.join(str(size) for size in shape)}]")
