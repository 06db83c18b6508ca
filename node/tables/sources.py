"""Table sources and file format detection."""

from collections.abc import Callable, Hashable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO

from node.base.messages import Message
from node.base.output_links import require_no_output_link
from node.base.parquet_folders import Part, PartsError, list_parts, versioned_part_notes
from node.base.table_formats import TABLE_KINDS, table_kind, why_unreadable
from node.tables.errors import TableError

SAS_MAGIC = bytes(12) + b"\xc2\xea\x81\x60"
_OLD_WORKBOOK = b"\xd0\xcf\x11\xe0"
GZIP_MAGIC = b"\x1f\x8b"
_SAS_CPORT = b"**COMPRESSED**"
_MAGIC: Mapping[bytes, str] = {
    b"PAR1": "parquet",
    b"PK\x03\x04": "xlsx",
    b"$FL2": "sav",
    b"$FL3": "sav",
    b"<stata_dta>": "dta",
    SAS_MAGIC: "sas7bdat",
    b"HEADER RECORD*******LIB": "xpt",
}


@dataclass(frozen=True, slots=True)
class TableSource:
    """A file, a folder of Parquet parts, or a data set in the vault, that holds a table."""

    name: str
    """For messages."""
    kind: str
    """One of the values of `TABLE_KINDS`."""
    size_bytes: int
    open: Callable[[], BinaryIO]
    """Returns a new seekable reader at the first byte. A folder has none."""
    parts: tuple[Part, ...] = ()
    """The files of a folder."""
    notes: tuple[str, ...] = ()
    """The findings about the file's location."""
    encoding: str = ""
    """That of text which is not UTF-8, by the vault's record or the member's setting."""
    identity: Hashable = None
    """Equal only for sources with the same content. Without it, nothing about the table is cached."""


def file_source(path: Path) -> TableSource:
    """Wrap a file or folder, detecting its format by magic bytes, then by extension. Raises `TableError`."""
    try:
        require_no_output_link(path)
        if path.is_dir():
            return _folder_source(path)
        with path.open("rb") as file:
            first = file.read(32)
        status = path.stat()
    except OSError as error:
        raise TableError(
            Message.of("cannot read {file}: {reason}", file=error.filename or path, reason=error.strerror)
        ) from error
    if advice := why_unreadable(str(path)):
        raise TableError(advice)
    if first.startswith(_OLD_WORKBOOK):
        raise TableError(
            Message.of(
                "{file} is password-protected or in Excel 97-2003 format: save it as .xlsx without a password",
                file=path.name,
            )
        )
    named = table_kind(path.name) if path.suffix else "csv"
    if first.startswith(GZIP_MAGIC) and named != "csv":
        raise TableError(
            Message.of("{file} is compressed: decompress it first, for example with gunzip", file=path.name)
        )
    if first.startswith(_SAS_CPORT):
        raise TableError(
            Message.of("{file} was written by PROC CPORT: import it in SAS, and use the .sas7bdat file", file=path.name)
        )
    kind = kind_by_magic(first) or named
    if kind is None:
        raise TableError(
            Message.of(
                "{file} is not a table: use a file that ends in {suffixes}", file=path, suffixes=", ".join(TABLE_KINDS)
            )
        )
    notes = versioned_part_notes(path.resolve()) if kind == "parquet" else ()
    identity = path.absolute(), status.st_ino, status.st_mtime_ns
    return TableSource(path.name, kind, status.st_size, lambda: path.open("rb"), notes=notes, identity=identity)


def kind_by_magic(first: bytes) -> str | None:
    """The binary format of a file that starts with these bytes, if any."""
    return next((kind for magic, kind in _MAGIC.items() if first.startswith(magic)), None)


def _folder_source(folder: Path) -> TableSource:
    try:
        parts = list_parts(folder)
    except PartsError as error:
        raise TableError(str(error)) from error
    size = sum(part.size_bytes for part in parts)
    return TableSource(folder.absolute().name, "parquet", size, lambda: folder.open("rb"), parts)
