"""Tells the caption of a totals row from a patient's only value, which may stand beside a summary of other cells."""

import re
from collections.abc import Iterable
from typing import Final

from node.tables.xlsx.book import Row
from node.tables.xlsx.marks import Marks

_CODE: Final = re.compile(r" {0,8}[A-Za-z0-9._/-]{1,64} {0,8}")


def totals_without_patients(marks: Marks, rows: Iterable[Row], *, is_cellwise: bool) -> dict[int, int]:
    """`Marks.totals` without the rows whose text may be data. `rows` are all those of the sheet."""
    doubtful: set[int] = set()
    last_filled: dict[int, int] = {}
    continued: dict[int, int] = dict.fromkeys(marks.captions, 0)
    for number, cells in rows:
        last_filled.update(dict.fromkeys(cells, number))
        if number in marks.captions and _is_id(cells.get(marks.captions[number], "")):
            doubtful.add(number)
        for above in (number - 1, number - 2):
            # A footnote has only one cell.
            if above in marks.captions and marks.captions[above] in cells and len(cells) > 1:
                continued[above] += 1
    # In a private study, no row may decide whether another is read.
    if not is_cellwise:
        # The table goes on for two more rows, but the totalled column doesn't, so it is a summary beside the table.
        going_on = [number for number, count in continued.items() if count == 2]
        doubtful.update(number for number in going_on if last_filled.get(marks.totals[number], 0) <= number)
    return {number: column for number, column in marks.totals.items() if number not in doubtful}


def _is_id(text: str) -> bool:
    """Whether a text is like P12 or 0042-7. A caption with a number, such as "Total 2024", has several words."""
    return _CODE.fullmatch(text) is not None and any(map(str.isdigit, text))
