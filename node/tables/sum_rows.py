"""Finds rows that may be totals. They may also be patients, so the user decides."""

import math
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from node.base.messages import Message
from node.tables.notation import Notation, to_standard_form
from node.tables.raw import Batch, listed
from node.tables.remarks import slice_batch

_TERMS_MIN: Final = 3
_TOLERANCE: Final = 1e-3
"""Relative. An export rounds each cell, and their total, separately."""
_CAPTION: Final = re.compile(
    r"total|totaal|\bsum\b|summe|gesamt|ergebnis|somme|\bsuma\b|合计|总计|小计|汇总", re.IGNORECASE
)
_NUMBER: Final = r"^[+-]?([0-9]{1,30}(\.[0-9]*)?|\.[0-9]+)([eE][+-]?[0-9]{1,2})?$"


@dataclass(slots=True)
class _Sum:
    """The sum of a column above its last row."""

    expected: float
    total: float = 0
    terms: int = 0
    has_both_signs: bool = False

    def add(self, values: NDArray[np.float64]) -> None:
        self.total += float(values.sum())
        self.terms += int(np.count_nonzero(values))
        self.has_both_signs |= bool((values * self.expected < 0).any())

    @property
    def is_exceeded(self) -> bool:
        return not self.has_both_signs and abs(self.total) > abs(self.expected) * (1 + _TOLERANCE)

    @property
    def is_equal(self) -> bool:
        return self.terms >= _TERMS_MIN and math.isclose(self.total, self.expected, rel_tol=_TOLERANCE)


def sum_row_warnings(tail: Batch, batches: Iterable[Batch], notations: Mapping[str, Notation]) -> list[str]:
    """`tail` has the last data rows. `batches` are only read if these make a total plausible, which is rare."""
    if not len(tail.rows):
        return []
    last, names = int(tail.rows[-1]), tail.cells.schema.names
    sums, numbers = {}, 0
    for at, name in enumerate(names):
        if notations[name].type in ("int64", "double") and (values := _numbers(tail.cells[at], notations[name]))[-1]:
            numbers += 1
            if abs(values[:-1].sum()) <= abs(values[-1]) * (1 + _TOLERANCE):
                sums[at] = _Sum(values[-1])
    # A totals row may also have means, but one sum among many numbers is a coincidence.
    needed = max(1, math.ceil(numbers / 3))
    remaining = iter(batches)
    while len(sums) >= needed and (batch := next(remaining, None)) is not None:
        above = slice_batch(batch, 0, int(np.searchsorted(batch.rows, last)))
        for at, column in sums.items():
            column.add(_numbers(above.cells[at], notations[names[at]]))
        sums = {at: column for at, column in sums.items() if not column.is_exceeded}
    equal = [names[at] for at, column in sums.items() if column.is_equal]
    if len(equal) < needed:
        return []
    warning = Message.finding(
        "possible-total",
        "row {row} is read as data, but equals the sum of the rows above it in {columns}. If it is a total, delete it",
        row=last,
        columns=listed(equal),
    )
    return [warning]


def captioned_row_warnings(ends: Iterable[Batch], notations: Mapping[str, Notation]) -> list[str]:
    """For a total that is not the sum of all rows above it, such as a subtotal, or a total below the header.

    `ends` has the first and the last few data rows. A caption alone may be a category, so the numbers must agree.
    """
    for rows in ends:
        for at in _captioned_rows(rows, notations):
            columns = _outweighing_columns(rows, at, notations)
            if columns:
                warning = Message.finding(
                    "possible-total",
                    "row {row} is read as data, but is labelled as a total, and far exceeds its neighbours in "
                    "{columns}. If it is a total, delete it and any others",
                    row=int(rows.rows[at]),
                    columns=listed(columns),
                )
                return [warning]
    return []


def _captioned_rows(rows: Batch, notations: Mapping[str, Notation]) -> list[int]:
    """The positions of the rows with a text such as "North Total" that no other row has."""
    captioned = set()
    for name, cells in zip(rows.cells.schema.names, rows.cells.columns, strict=True):
        if notations[name].type != "string":
            continue
        texts = cells.to_pylist()
        for at, text in enumerate(texts):
            if isinstance(text, str) and _CAPTION.search(text) and texts.count(text) == 1:
                captioned.add(at)
    return sorted(captioned)


def _outweighing_columns(rows: Batch, at: int, notations: Mapping[str, Notation]) -> list[str]:
    """The columns in which a row is at least the sum of a few ordinary rows. Empty unless most of its numbers are."""
    if len(rows.rows) <= _TERMS_MIN:
        return []
    numbers, columns = 0, []
    for name, cells in zip(rows.cells.schema.names, rows.cells.columns, strict=True):
        if notations[name].type not in ("int64", "double"):
            continue
        sizes = np.abs(_numbers(cells, notations[name]))
        ordinary = np.median(np.delete(sizes, at))
        if not sizes[at] or not ordinary:
            continue
        numbers += 1
        if sizes[at] >= _TERMS_MIN * ordinary:
            columns.append(name)
    return columns if 2 * len(columns) > numbers else []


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


def _numbers(cells: Any, notation: Notation) -> NDArray[np.float64]:
    """The values of text cells, with 0 for all that are not numbers."""
    texts = pc.cast(to_standard_form(cells, notation), pa.string())
    is_number = pc.fill_null(pc.match_substring_regex(texts, _NUMBER), False)
    return np.asarray(pc.cast(pc.if_else(is_number, texts, "0"), pa.float64()))
