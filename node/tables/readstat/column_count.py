"""Counts a file's columns without pyreadstat, whose time grows with the square of their number."""

import re
import struct
from typing import BinaryIO

from node.base.file_limits import SAV_TEXT_BYTES_MAX
from node.tables.errors import reporting_limits
from node.tables.readstat.chunks import sas_columns, sav_records
from node.tables.readstat.stata import dta_columns
from node.tables.sources import TableSource

_XPT_COLUMNS = re.compile(rb"HEADER RECORD\*{7}NAM(?:ESTR|STV8) HEADER RECORD!{7}([0-9]{10})")
_XPT_HEADER_BYTES = 640


def columns_min(source: TableSource) -> int:
    """A lower bound on the number of columns. Raises `TableError` for a header that exceeds a limit."""
    with source.open() as file, reporting_limits(source.name):
        try:
            return _count(source.kind, file)
        except ValueError, IndexError, struct.error:
            # pyreadstat reports the damage.
            return 0


def _count(kind: str, file: BinaryIO) -> int:
    match kind:
        case "sav":
            # A record of the greatest width may be a part of a longer text.
            return sum(0 <= type_ < SAV_TEXT_BYTES_MAX for type_ in sav_records(file))
        case "sas7bdat":
            return sas_columns(file)
        case "xpt":
            declared = _XPT_COLUMNS.search(file.read(_XPT_HEADER_BYTES))
            return int(declared[1]) if declared else 0
        case _:
            return dta_columns(file)
