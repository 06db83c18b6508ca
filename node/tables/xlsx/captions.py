"""Tells the caption of a totals row from a patient's only value, which may stand beside a summary of other cells."""

import re
from collections.abc import Sequence
from typing import Final

from node.tables.normalization import BLANKS
from node.tables.xlsx.book import Row
from node.tables.xlsx.marks import Marks

_CODE: Final = re.compile(r"[A-Za-z0-9._/-]{1,64}")
_FOLLOWING_ROWS: Final = 2


def totals_without_patients(marks: Marks, strings: Sequence[str], first_rows: Sequence[Row]) -> dict[int, int]:
    """`Marks.totals` without the rows whose text may be data. `strings` are the workbook's shared strings."""
    totals = dict(marks.totals)
    last_first_row = first_rows[-1][0] if first_rows else 0
    for number, (column, value, is_shared) in marks.captions.items():
        text = strings[int(value)] if is_shared else value
        is_side_summary = number < last_first_row and _ends_before_table(number, totals[number], column, first_rows)
        if is_side_summary or _is_id(text.strip(BLANKS)):
            del totals[number]
    return totals


def _is_id(text: str) -> bool:
    """Whether a text is like P12 or 0042-7. A caption with a number, such as "Total 2024", has several words."""
    return _CODE.fullmatch(text) is not None and any(map(str.isdigit, text))


def _ends_before_table(number: int, totalled: int, captioned: int, rows: Sequence[Row]) -> bool:
    """Whether the totalled column ends in this row, while the rows of the caption's table go on right below it."""
    below = {other: cells for other, cells in rows if other > number}
    if any(totalled in cells for cells in below.values()):
        return False
    following = [below.get(number + offset, {}) for offset in range(1, _FOLLOWING_ROWS + 1)]
    # A footnote has only one cell.
    return all(captioned in cells and len(cells) > 1 for cells in following)
