"""Finds rows that may be totals. They may also be patients, so the user decides.

There is one rule, which needs no caption: a total equals the sum of all rows above it, or of all rows below it. The
first subtotal does so too, and each further one sums the rows since the last.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from node.base.messages import Message
from node.tables.notation import Notation, to_standard_form
from node.tables.raw import Batch, listed

Floats = NDArray[np.float64]

SMALL_BYTES_MAX: Final = 4 << 20
"""A larger table is searched only if its last row looks like a total, because that takes a second pass."""
_COLUMNS_MAX: Final = 32
_LARGE_COLUMNS_MAX: Final = 4
_LARGE_FACTOR_MIN: Final = 10
_TOTALS_MAX: Final = 100
_TERMS_MIN: Final = 3
_INNER_TERMS_MIN: Final = 10
"""The terms that the first subtotal needs, over all its columns. Any row could be one, which invites coincidences."""
_TOLERANCE: Final = 1e-3
"""Relative. An export rounds each cell, and their total, separately."""
_NUMBER: Final = r"^[+-]?([0-9]{1,30}(\.[0-9]*)?|\.[0-9]+)([eE][+-]?[0-9]{1,2})?$"


def numeric_columns(notations: Mapping[str, Notation]) -> list[str]:
    """The columns in which to search a small table."""
    return [name for name, notation in notations.items() if notation.type in ("int64", "double")][:_COLUMNS_MAX]


def towering_columns(tail: Batch, notations: Mapping[str, Notation]) -> list[str]:
    """The columns in which to search a large table: those whose last value is far above the few before it."""
    names = []
    for name in numeric_columns(notations):
        sizes = np.abs(_numbers(tail.cells[name], notations[name]))
        if len(sizes) > 1 and sizes[-1] >= _LARGE_FACTOR_MIN * sizes[:-1].max() > 0:
            names.append(name)
    return names[:_LARGE_COLUMNS_MAX]


def sum_row_warnings(batches: Iterable[Batch], names: Sequence[str], notations: Mapping[str, Notation]) -> list[str]:
    """Search these columns of all data rows. Without columns, no batch is read."""
    if not names:
        return []
    numbers, blocks = [], []
    for batch in batches:
        numbers.append(batch.rows)
        blocks.append(np.stack([_numbers(batch.cells[name], notations[name]) for name in names]))
    if not blocks:
        return []
    rows, values = np.concatenate(numbers), np.concatenate(blocks, axis=1)
    for order in (slice(None), slice(None, None, -1)):
        totals, is_summed = _totals(values[:, order])
        if totals:
            columns = [name for name, is_sum in zip(names, is_summed, strict=True) if is_sum]
            return [_finding(sorted(rows[order][totals].tolist()), columns)]
    return []


def _totals(values: Floats) -> tuple[list[int], NDArray[np.bool_]]:
    """The positions of the rows that sum those before them, and which columns do. `values` is (columns, rows)."""
    totals: list[int] = []
    is_summed = np.zeros(len(values), dtype=bool)
    start = 0
    while start < values.shape[1] and len(totals) < _TOTALS_MAX:
        is_total, is_sum = _sums_of_earlier_rows(values[:, start:], follows_total=bool(totals))
        if not is_total.any():
            break
        at = int(is_total.argmax())
        totals.append(start + at)
        is_summed |= is_sum[:, at]
        start += at + 1
    return totals, is_summed


def _sums_of_earlier_rows(values: Floats, *, follows_total: bool) -> tuple[NDArray[np.bool_], NDArray[np.bool_]]:
    """Which rows are totals of all earlier ones, and which cells are such sums."""
    sizes, is_number = np.abs(values), values != 0
    terms = np.cumsum(is_number, axis=1) - is_number
    earlier = np.cumsum(values, axis=1) - values
    is_sum = is_number & (terms >= (1 if follows_total else _TERMS_MIN))
    is_sum &= np.abs(earlier - values) <= _TOLERANCE * sizes
    # A running sum of values with both signs meets some later value by chance.
    is_sum[:, :-1] &= (np.cumsum(sizes, axis=1) <= 3 * sizes)[:, :-1]
    sums, numbers = is_sum.sum(axis=0), is_number.sum(axis=0)
    is_total = 2 * sums > numbers
    if not follows_total:
        is_total &= (terms * is_sum).sum(axis=0) >= _INNER_TERMS_MIN
    # The last row may also have means, but one sum among many numbers is a coincidence.
    is_total[-1] = sums[-1] > 0 and 3 * sums[-1] >= numbers[-1]
    return is_total, is_sum


def _finding(rows: Sequence[int], columns: Sequence[str]) -> str:
    fields = {"row": listed([str(row) for row in rows], "rows"), "columns": listed(columns)}
    if len(rows) == 1:
        return Message.finding(
            "possible-total",
            "row {row} is read as data, but equals the sum of other rows in {columns}. If it is a total, delete it",
            **fields,
        )
    return Message.finding(
        "possible-total",
        "rows {row} are read as data, but each equals the sum of other rows in {columns}. If they are "
        "subtotals, delete them",
        **fields,
    )


def summary_row_warnings(sheet_rows: Sequence[int]) -> list[str]:
    """For the rows that are read although they have a formula over other rows of its column."""
    if not sheet_rows:
        return []
    warning = Message.finding(
        "summary-formula",
        "row {rows} of the sheet is read as data, but has a formula over other rows of its column. If it is a total, "
        "delete it, or leave it out with {option}",
        rows=listed([str(row) for row in sheet_rows], "rows"),
        option=Message.option("--read-as range=FIRST:LAST"),
    )
    return [warning]


def _numbers(cells: Any, notation: Notation) -> Floats:
    """The values of text cells, with 0 for all that are not numbers."""
    texts = pc.cast(to_standard_form(cells, notation), pa.string())
    is_number = pc.fill_null(pc.match_substring_regex(texts, _NUMBER), False)
    return np.asarray(pc.cast(pc.if_else(is_number, texts, "0"), pa.float64()))
