"""The limits on the files that users give to Lepton. docs/internals/file-limits.md says where they are listed."""

from dataclasses import dataclass
from typing import Final

from node.base.errors import ExplainedError
from node.base.messages import SENTENCE, Message


class OversizedError(ExplainedError):
    """A file exceeds a limit. The message continues a sentence that starts with the file's name."""

    def __init__(self, limit: int, unit: str, advice: str) -> None:
        super().__init__(limit, unit, advice)
        count = limit
        shown_unit = unit
        if unit.startswith("bytes") and limit >= 1 << 20:
            count = limit >> 20
            shown_unit = f"MiB{unit.removeprefix('bytes')}"
        self._message = Message.of(
            "exceeds the limit of {count:,} {unit}: {advice}",
            count=count,
            unit=Message(shown_unit, name=SENTENCE),
            advice=Message(advice, name=SENTENCE),
        )

    def __str__(self) -> str:
        return self._message


@dataclass(frozen=True, slots=True)
class Expansion:
    """A limit that grows with the file, so that it stops only files that are small for what they contain."""

    floor: int
    per_byte: int
    unit: str

    def limit(self, file_bytes: int) -> int:
        return max(self.floor, self.per_byte * file_bytes)

    def require(self, amount: int, file_bytes: int, advice: str = "export the table as CSV, or split it") -> None:
        """Raises `OversizedError`."""
        if amount > self.limit(file_bytes):
            raise OversizedError(self.limit(file_bytes), f"{self.unit} for a file of its size", advice)


# Tables in any format
COLUMNS_MAX: Final = 4_096
"""How many columns are read at once."""
FILE_COLUMNS_MAX: Final = 65_536
"""How many columns a file may have, of which a job or study reads some."""
ROWS_MAX: Final = 2_000_000_000
ROW_BYTES_MAX: Final = 64 << 20
"""Also the limit for one cell."""
EMPTY_ROWS_MAX: Final = 4_000_000
TEXT: Final = Expansion(2 << 30, 1_000, "bytes of text")
"""Counts a text that is stored once for each cell that refers to it."""

# CSV and JSON Lines
HEADER_BYTES_MAX: Final = 4 << 20
JSON_LINE_BYTES_MAX: Final = 4 << 20
CELLS: Final = Expansion(50_000_000, 200, "cells")
"""Rows times columns in JSON Lines, Excel, SPSS, Stata and SAS files."""

# Excel
SHEET_ROWS_MAX: Final = 1_048_576
SHEET_COLUMNS_MAX: Final = 16_384
SHEET_CELL_CHARACTERS_MAX: Final = 1_000_000
"""Excel's own limit is 32,767 characters, which other programs don't enforce."""
SHEETS_MAX: Final = 10_000
SHEET_TABLES_MAX: Final = 1_000
MERGED_RANGES_MAX: Final = 100_000
UNPACKED: Final = Expansion(256 << 20, 100, "bytes of decompressed data")
"""Also for the pages of a Parquet file that are in memory together, and for .zsav and .gz files."""
SHARED_TEXT: Final = Expansion(128 << 20, 20, "bytes of shared strings")
XML_TAGS: Final = Expansion(10_000_000, 20, "XML tags")
XML_TAG_BYTES_MAX: Final = 4 << 20

# SPSS, Stata and SAS
RECORD_BYTES_MAX: Final = 16 << 20
"""pyreadstat's own limit for a table of value labels, a page, or another part of a header."""
SAV_TEXT_BYTES_MAX: Final = 255
"""The format stores a longer text as several variables."""

# Parquet
PARQUET_ROWS: Final = Expansion(10_000_000, 100, "rows")
PARQUET_VALUES: Final = Expansion(100_000_000, 2_000, "values")
PARQUET_FOOTER_BYTES_MAX: Final = 128 << 20
PARQUET_FOLDER_ENTRIES_MAX: Final = 100_000
PARQUET_LIST_MAX: Final = 1_000_000
PARQUET_NESTING_MAX: Final = 100
"""These two are enforced by pyarrow."""

# TOML and JSON
CONFIG_BYTES_MAX: Final = 1 << 20
CONTRACT_BYTES_MAX: Final = 256 << 10
TASK_BYTES_MAX: Final = 4 << 20
"""A task file may list its items."""
NESTING_MAX: Final = 32
"""Also for JSON Lines and the XML of a workbook."""
DIGITS_MAX: Final = 1_000


def require_shape(*, columns: int = 0, rows: int = 0) -> None:
    """Raise `OversizedError` if no table can be that large."""
    if columns > FILE_COLUMNS_MAX:
        raise OversizedError(FILE_COLUMNS_MAX, "columns in a file", "export only the columns that you need")
    if rows > ROWS_MAX:
        raise OversizedError(ROWS_MAX, "rows", "split the table")


def require_row_size(size_bytes: int) -> None:
    """Raises `OversizedError`."""
    if size_bytes > ROW_BYTES_MAX:
        raise OversizedError(ROW_BYTES_MAX, "bytes in a row", "export the table without its longest cells")


def nested_too_deeply() -> OversizedError:
    """The error for more than `NESTING_MAX` levels."""
    return OversizedError(NESTING_MAX, "levels of nesting", "check that it is the right file, or flatten it")
