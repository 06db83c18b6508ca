"""The findings with which the reader reports what it has assumed about a table."""

from collections.abc import Iterator, Mapping, Sequence

from node.base.findings.declaration import Outcome
from node.base.messages import Message, without_label
from node.base.read_hints import selection_needs_workbook
from node.tables.notation import Notation
from node.tables.raw import RawTable, listed
from node.tables.read_as import ReadAs
from node.tables.sources import TableSource


def for_private_work(note: str) -> str:
    """Turn a finding that stops into one that informs. One row could cause it, and others would see the stop."""
    if Message(note).outcome is not Outcome.STOPS:
        return note
    return Message.finding("doubtful-rows", "{reason}", reason=without_label(note))


def renaming_notes(renames: Mapping[str, str]) -> Iterator[str]:
    """For the columns whose names differ in spelling from the expected ones."""
    for old, new in renames.items():
        if old != new:
            yield Message.finding("format-detected", "column {column!r} is read as {name!r}", column=old, name=new)


def partial_column_notes(table: RawTable, columns: Sequence[str]) -> Iterator[str]:
    """For those of the columns that some parts of a folder lack."""
    if partial := [name for name in columns if name in table.partial_columns]:
        yield Message.finding(
            "parts-differ",
            "some parts, such as {part}, lack {columns}, so those values are missing in their rows",
            part=table.partial_columns[partial[0]],
            columns=listed(partial),
        )


def selection_notes(source: TableSource, read_as: ReadAs) -> list[str]:
    """For hints that select cells of a sheet, if the file is no workbook."""
    if source.kind == "xlsx" or not (read_as.visible_only or read_as.cell_range):
        return []
    # Only the vault knows whether an opt-out has written a Parquet file, so the daemon checks that for an approval.
    if read_as.visible_only and source.kind != "parquet":
        return [selection_needs_workbook(source.name)]
    note = Message.finding(
        "selection-unused",
        "{file} is no workbook, so all its rows are read. If an opt-out converted it from one, it has only the "
        "rows that visible-rows and range selected",
        file=source.name,
    )
    return [note]


def notation_notes(notations: Mapping[str, Notation], columns: Sequence[str], read_as: ReadAs) -> Iterator[str]:
    """Describe the columns that were not in standard form and how they were read."""
    for mark, style in (
        (",", Message.of("decimal commas")),
        (".", Message.of("decimal points and thousands separators")),
    ):
        if affected := [name for name in columns if notations[name].decimal == mark]:
            yield Message.finding(
                "format-detected", "numbers are read with {style} in {columns}", style=style, columns=listed(affected)
            )
    if read_as.decimal is None and (affected := [name for name in columns if notations[name].follows_others]):
        yield Message.finding(
            "decimal-point-assumed",
            "numbers such as 1.234 in {columns} are read with a decimal point, like the other columns",
            columns=listed(affected),
        )
    for order, style in (("dmy", Message.of("day first")), ("mdy", Message.of("month first"))):
        if affected := [name for name in columns if notations[name].day_order == order]:
            yield Message.finding(
                "format-detected", "dates are read with the {style} in {columns}", style=style, columns=listed(affected)
            )
    if affected := [name for name in columns if notations[name].zeros_matter]:
        yield Message.finding(
            "leading-zeros-differ",
            "values in {columns} differ only in leading zeros, such as 010 and 10: they are equal as numbers, and "
            "differ as categories",
            columns=listed(affected),
        )
    for name in columns:
        if gaps := notations[name].gaps:
            yield Message.finding(
                "format-detected",
                "{markers} in {column} is read as a missing value (first in row {row})",
                markers=", ".join(map(repr, gaps)),
                column=name,
                row=min(gaps.values()),
            )
