"""Estimates how large a Parquet file's rows become when decoded, so that few of them are read at once if they are long.

With run-length and dictionary encoding, a few bytes can stand for gigabytes.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, BinaryIO, Final

import pyarrow as pa
import pyarrow.compute as pc

from node.base.file_limits import PARQUET_ROWS, PARQUET_VALUES, UNPACKED, require_row_size, require_shape
from node.tables.parquet_pages import DELTA_BYTE_ARRAY, DICTIONARY_ENCODINGS, Page, pages

_NUMBER_BYTES: Final = 8
_ADVICE: Final = "write it again with smaller pages, or without its longest cells"


@dataclass(frozen=True, slots=True)
class GroupSize:
    """Upper estimates for some columns of a row group."""

    row_bytes: int
    text_bytes: int


def group_sizes(
    file: BinaryIO, file_bytes: int, metadata: Any, leaves: Sequence[int], encoded: Callable[[], Any]
) -> list[GroupSize]:
    """The size of these leaf columns in each row group. Raises `OversizedError`, `ValueError` and pyarrow's errors.

    `encoded` returns the `ParquetFile` that reads text as dictionaries.
    """
    groups = [metadata.row_group(index) for index in range(metadata.num_row_groups)]
    rows = max(metadata.num_rows, sum(max(0, group.num_rows) for group in groups))
    require_shape(rows=rows)
    PARQUET_ROWS.require(rows, file_bytes)
    PARQUET_VALUES.require(rows * len(leaves), file_bytes)
    columns = [metadata.schema.column(leaf) for leaf in leaves]
    sizes, values = [], 0
    for index, group in enumerate(groups):
        chunks = [list(pages(file, group.column(leaf))) if group.num_rows > 0 else [] for leaf in leaves]
        counts = [sum(page.values for page in chunk if not page.is_dictionary) for chunk in chunks]
        PARQUET_VALUES.require(values := values + sum(counts), file_bytes)
        UNPACKED.require(sum(map(_held_bytes, columns, chunks, strict=True)), file_bytes, _ADVICE)
        row_bytes = text_bytes = 0
        for leaf, column, chunk, count in zip(leaves, columns, chunks, counts, strict=True):
            width = max(_NUMBER_BYTES, column.length if column.physical_type == "FIXED_LEN_BYTE_ARRAY" else 0)
            require_row_size(width)
            if column.physical_type == "BYTE_ARRAY":
                is_encoded = any(page.is_dictionary for page in chunk)
                width = _text_width(chunk, _longest_entry(encoded(), index, leaf) if is_encoded else 0)
            per_row = -(-count // max(1, group.num_rows))
            if per_row > 1:
                UNPACKED.require(width * per_row, file_bytes, _ADVICE)
            row_bytes += width * per_row
            text_bytes += width * count if width > _NUMBER_BYTES else 0
        sizes.append(GroupSize(row_bytes, text_bytes))
    return sizes


def _held_bytes(column: Any, chunk: Sequence[Page]) -> int:
    """pyarrow holds each column's dictionary and one page. All values of a page may belong to one row's list."""
    value_bytes = _NUMBER_BYTES if column.max_repetition_level else 0
    data = (max(page.size_bytes, page.values * value_bytes) for page in chunk if not page.is_dictionary)
    return sum(page.size_bytes for page in chunk if page.is_dictionary) + max(data, default=0)


def _text_width(chunk: Sequence[Page], longest_entry: int | None) -> int:
    """The most bytes that a value has on average in any page."""
    width = 0
    for page in chunk:
        if page.is_dictionary:
            width = max(width, page.size_bytes if longest_entry is None else longest_entry)
        elif page.encoding == DELTA_BYTE_ARRAY:
            width = max(width, page.size_bytes)
        elif page.encoding not in DICTIONARY_ENCODINGS:
            width = max(width, page.size_bytes // max(1, page.values))
    return width


def _longest_entry(table: Any, group: int, leaf: int) -> int | None:
    """The length of the longest text in the column's dictionary, which comes with its first row. None if unknown."""
    first = next(table.reader.iter_batches(1, [group], column_indices=[leaf], use_threads=False), None)
    cells = pa.nulls(0) if first is None else first.column(0)
    while pa.types.is_nested(cells.type):
        cells = cells.field(0) if pa.types.is_struct(cells.type) else cells.values
    if not pa.types.is_dictionary(cells.type) or not len(cells.dictionary):
        return None
    longest: int = pc.max(pc.binary_length(cells.dictionary)).as_py()
    require_row_size(longest)
    return longest
