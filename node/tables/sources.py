"""Table sources and file format detection."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO

from node.base.output_links import require_no_output_link
from node.base.table_formats import TABLE_KINDS
from node.tables.errors import TableError

SAS_MAGIC = bytes(12) + b"\xc2\xea\x81\x60"
_OLD_WORKBOOK = b"\xd0\xcf\x11\xe0"
_GZIP = b"\x1f\x8b"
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
    """A file, or a data set in the vault, that holds a table."""

    name: str
    """For messages."""
    kind: str
    """One of the values of `TABLE_KINDS`."""
    size_bytes: int
    open: Callable[[], BinaryIO]
    """Returns a new seekable reader at the first byte."""


def file_source(path: Path) -> TableSource:
    """Wrap a file as a source, detecting its format by magic bytes, then by extension. Raises `TableError`."""
    try:
        require_no_output_link(path)
        with path.open("rb") as file:
            first = file.read(32)
        size = path.stat().st_size
    except OSError as error:
        raise TableError(f"cannot read {path}: {error.strerror}") from error
    if first.startswith(_OLD_WORKBOOK):
        raise TableError(
            f"{path.name} is password-protected or in Excel 97-2003 format: save it as .xlsx without a password"
        )
    if first.startswith(_GZIP):
        raise TableError(f"{path.name} is compressed: decompress it first, for example with gunzip")
    if first.startswith(_SAS_CPORT):
        raise TableError(f"{path.name} was written by PROC CPORT: import it in SAS, and use the .sas7bdat file")
    kind = next((kind for magic, kind in _MAGIC.items() if first.startswith(magic)), None)
    kind = kind or (TABLE_KINDS.get(path.suffix.lower()) if path.suffix else "csv")
    if kind is None:
        raise TableError(f"{path} is not a table: use a file that ends in {', '.join(TABLE_KINDS)}")
    return TableSource(path.name, kind, size, lambda: path.open("rb"))
