"""Checkbox columns, in which a mark such as 1, x or Yes means yes, and an empty cell means no."""

from collections.abc import Collection
from dataclasses import dataclass
from typing import Any, Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from node.base.column_names import is_named_as_quantity
from node.base.messages import Message
from node.tables.notation import DATABASE_NULLS, MISSING_MARKERS
from node.tables.typed import as_text, typed

EMPTY_SHARE_MIN: Final = 0.05
"""With fewer empty cells, a column is more likely a constant with missing values."""
NOTED_ROWS_MIN: Final = 20
"""Fewer rows may lack a mark, or an explicit no, by chance."""
UNDECLARED: Final = Message.of(
    "it has only marks and empty cells, which count as missing. If they mean no, fill them in with "
    '{lepton data convert} (type = "checkbox")'
)
"""For a column that looks like a checkbox, but is not declared as one."""

_TICKED, _UNTICKED, _EMPTY, _INVALID = range(4)
_CHECKS: Final = frozenset("✓✔✅☑\N{SQUARE ROOT}")
_CROSSES: Final = frozenset("x\N{MULTIPLICATION SIGN}\N{FULLWIDTH LATIN SMALL LETTER X}✕✖✗✘❌☒")
_STATES: Final = {
    **dict.fromkeys([*_CHECKS, *_CROSSES, "checked", "ticked"], _TICKED),
    **dict.fromkeys(["☐", "unchecked", "unticked"], _UNTICKED),
    # How programs and people write an empty cell.
    **dict.fromkeys(["", "na", "nan", "none", *".-\N{EN DASH}\N{EM DASH}", *map(str.lower, DATABASE_NULLS)], _EMPTY),
}
UNKNOWN_MARKERS: Final = tuple(text for text in MISSING_MARKERS if text.lower() not in _STATES)
"""Markers such as `?` do not mean no, so the reader of a checkbox must not turn them into empty cells."""
_SAMPLE_CELLS: Final = 200


@dataclass(frozen=True, slots=True)
class Marks:
    """The number of cells of each kind."""

    ticked: int = 0
    unticked: int = 0
    """Cells that say no explicitly."""
    empty: int = 0

    def __add__(self, other: Marks) -> Marks:
        return Marks(self.ticked + other.ticked, self.unticked + other.unticked, self.empty + other.empty)

    @property
    def assumption(self) -> str:
        """What it means to read the column as a checkbox."""
        rows = self.ticked + self.unticked + self.empty
        return Message.of(
            "read as a checkbox: a mark means yes, and an empty cell means no ({empty:,} of {rows:,} rows)",
            empty=self.empty,
            rows=rows,
        )

    @property
    def doubt(self) -> str:
        """Why the empty cells of a declared checkbox may be missing values, if they may."""
        if self.empty and self.unticked:
            return Message.of(
                "it is a checkbox, so its empty cells count as no, although other cells say no explicitly"
            )
        if self.empty >= NOTED_ROWS_MIN and not self.ticked:
            return Message.of("it is a checkbox without any mark here, so every row counts as no")
        return ""


def ticks(cells: Any) -> tuple[Any, Any]:
    """Read the output of `plain` as a checkbox. Returns (values, invalid_mask). Only invalid values are null."""
    states = _states(cells)
    return pa.array(states == _TICKED, mask=states == _INVALID), pa.array(states == _INVALID)


def count_marks(cells: Any) -> Marks:
    """Count the valid cells of a checkbox."""
    return Marks(*np.bincount(_states(cells), minlength=_INVALID)[:_INVALID].tolist())


def is_checkbox(name: str, cells: Any, markers: Collection[str] = ()) -> bool:
    """Whether a column has only marks and empty cells. In `dose_mg` or `num_children`, a 1 is a value, not a mark.

    `markers` are the texts that the reader has turned into empty cells.
    """
    if not set(markers).isdisjoint(UNKNOWN_MARKERS):
        return False
    # Most columns are ruled out by their first cells.
    if not np.isin(_states(cells[:_SAMPLE_CELLS]), (_TICKED, _EMPTY)).all():
        return False
    marks = count_marks(cells)
    if not marks.ticked or marks.ticked + marks.empty < len(cells) or marks.empty < EMPTY_SHARE_MIN * len(cells):
        return False
    return not is_named_as_quantity(name) or typed("number", as_text(cells))[0].null_count == len(cells)


def _states(cells: Any) -> NDArray[np.int8]:
    if not pa.types.is_string(cells.type):
        states = _truth_states(cells)
        states[np.asarray(cells.is_null())] = _EMPTY
        return states
    encoded = cells.fill_null("").dictionary_encode()
    # A variation selector chooses between the text and the emoji form.
    marks = [text.strip().rstrip("\ufe0e\ufe0f").lower() for text in encoded.dictionary.to_pylist()]
    # Next to check marks, a cross may mean no.
    known = _STATES | dict.fromkeys(_CROSSES, _INVALID) if _CHECKS.intersection(marks) else _STATES
    by_mark = np.array(list(map(known.get, marks, _truth_states(pa.array(marks, pa.string())), strict=True)), np.int8)
    return np.asarray(by_mark[encoded.indices.to_numpy()])


def _truth_states(cells: Any) -> NDArray[np.int8]:
    return np.array(pc.if_else(typed("boolean", cells)[0], _TICKED, _UNTICKED).fill_null(_INVALID), np.int8)
