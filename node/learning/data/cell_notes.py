"""The findings about what the parser has assumed for a column's cells."""

from collections import Counter
from collections.abc import Iterator

import pyarrow as pa

from node.base.messages import Message
from node.learning.data.advice import examples_of, rows_have
from node.learning.data.arrays import Mask
from node.learning.spec.columns import Boolean, Column, Date
from node.tables.checkboxes import NOTED_ROWS_MIN, UNDECLARED, count_marks, is_checkbox
from node.tables.compact_dates import placeholder_dates


def respelled_categories(column: str, rows: Counter[str]) -> str:
    """`rows` counts the rows of each category that the file writes in another way."""
    return Message.finding(
        "categories-respelled",
        "column {column}: {rows_have} another spelling of a category, and {verb} read as that category{examples}",
        column=column,
        rows_have=rows_have(rows.total()),
        verb="is" if rows.total() == 1 else "are",
        examples=examples_of(rows),
    )


def date_notes(declared: Date, cells: pa.Array, is_shifted: Mask, file_zone: str) -> Iterator[str]:
    """Report placeholders such as 9999-12-31, and what happens to time zones."""
    name = declared.name
    for remark in placeholder_dates(name, cells):
        yield Message.finding("missing-codes-suspected", "column {column} {remark}", column=name, remark=remark)
    if is_shifted.any():
        yield Message.finding(
            "times-converted",
            "column {column}: times with another offset are converted to {zone}, which changes their hours. To keep "
            'local hours, the job must name a time zone, such as zone = "Europe/Berlin"',
            column=name,
            zone=declared.zone,
        )
    if declared.zone is None and file_zone:
        template = "column {column}: the job records no time zone, so yours does not change the hours"
        yield Message.finding("zone-unused", template, column=name)


def checkbox_notes(declared: Column, cells: pa.Array) -> Iterator[str]:
    """Report if the job and the file seem to mean different things by an empty cell."""
    name = declared.name
    template = "column {column}: {doubt}"
    if isinstance(declared, Boolean) and declared.checkbox:
        marks = count_marks(cells)
        if marks.doubt:
            code = "checkbox-ambiguous" if marks.unticked else "checkbox-unmarked"
            yield Message.finding(code, template, column=name, doubt=marks.doubt)
    elif len(cells) >= NOTED_ROWS_MIN and is_checkbox(name, cells):
        yield Message.finding("checkbox-ambiguous", template, column=name, doubt=UNDECLARED)
