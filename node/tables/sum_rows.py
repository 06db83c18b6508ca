"""Finds rows that may be totals. They may also be patients, so the user decides.

There is one rule, which needs no caption: a total equals the sum of all rows above it, or of all rows below it. The
first subtotal does so too, and each further one sums the rows since the last.
"""

from collections.abc import Iterable, Mapping, Sequence
from itertools import product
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
_TOTALS_MAX: Final = 10
_ROWS_SHOWN_MAX: Final = 5
_LAST_TERMS_MIN: Final = 3
_EVIDENCE_MIN: Final = 8
"""The additions that must come out right, over all totals and columns. Any row could be a sum by coincidence."""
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
    # An early coincidence would hide a later total, so the search with small first groups comes second.
    for first_terms_min, order in product((_EVIDENCE_MIN, 1), (slice(None), slice(None, None, -1))):
        totals, is_summed = _totals(values[:, order], first_terms_min)
        if totals:
            columns = [name for name, is_sum in zip(names, is_summed, strict=True) if is_sum]
            return [_finding(sorted(rows[order][totals].tolist()), columns)]
    return []


def _totals(values: Floats, first_terms_min: int) -> tuple[list[int], NDArray[np.bool_]]:
    """The positions of the rows that sum those since the last such row, and which columns do.

    `values` has the shape (columns, rows). No position is returned if the sums could be a coincidence.
    """
    totals: list[int] = []
    is_summed = np.zeros(len(values), dtype=bool)
    start = 0
    # A sum that recurs counts once, because an index such as 1, 2, 3, 1, 2, 3 has many.
    additions: dict[bytes, int] = {}
    while start < values.shape[1] and len(totals) < _TOTALS_MAX:
        terms = _terms_of_sums(values[:, start:])
        sums = np.count_nonzero(terms, axis=0)
        numbers = np.count_nonzero(values[:, start:], axis=0)
        is_total = 2 * sums > numbers
        if not totals:
            is_total &= terms.sum(axis=0) >= first_terms_min
        # Only one row is last, so it needs less evidence. It may also have means.
        is_last_total = not totals and 3 * np.count_nonzero(terms[:, -1] >= _LAST_TERMS_MIN) >= max(1, numbers[-1])
        if is_last_total:
            return [values.shape[1] - 1], terms[:, -1] > 0
        if not is_total.any():
            break
        at = int(is_total.argmax())
        totals.append(start + at)
        is_sum = terms[:, at] > 0
        is_summed |= is_sum
        additions[values[is_sum, start + at].tobytes()] = int(terms[:, at].sum() - sums[at])
        start += at + 1
    if sum(additions.values()) < _EVIDENCE_MIN:
        totals = []
    return totals, is_summed


def _terms_of_sums(values: Floats) -> NDArray[np.int64]:
    """For each cell that equals the sum of all earlier ones, how many of those are not 0. For the others, 0."""
    sizes = np.abs(values)
    is_number = values != 0
    earlier = np.cumsum(values, axis=1) - values
    is_sum = is_number & (np.abs(earlier - values) <= _TOLERANCE * sizes)
    # A running sum of values with both signs meets some later value by chance.
    is_sum[:, :-1] &= (np.cumsum(sizes, axis=1) <= 3 * sizes)[:, :-1]
    return np.where(is_sum, np.cumsum(is_number, axis=1) - 1, 0)


def _finding(rows: Sequence[int], columns: Sequence[str]) -> str:
    fields = {"row": ", ".join(map(str, rows[:_ROWS_SHOWN_MAX])), "columns": listed(columns)}
    if len(rows) == 1:
        return Message.finding(
            "possible-total",
            "row {row} is read as data, but equals the sum of other rows in {columns}. If it is a total, delete it",
            **fields,
        )
    return Message.finding(
        "possible-total",
        "rows such as {row} are read as data, but each equals the sum of other rows in {columns}. If the table has "
        "subtotals, delete all of them, at every level",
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
