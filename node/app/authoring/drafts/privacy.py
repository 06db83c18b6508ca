"""What the proposer of a drafted private job must know or accept."""

import json
from collections.abc import Callable, Sequence

from node.app.authoring.drafts.columns import Input
from node.app.text.member_lists import some_of
from node.app.text.units import counted
from node.base.messages import Message
from node.tables import PersonColumn


def disclosure_findings(columns: Sequence[Input]) -> list[str]:
    """Stop a draft that takes values from the rows into the job file, which is published without noise."""
    taken = [column for column in columns if column.is_taken]
    revealing = [column.name for column in taken if column.range or column.categories or column.missing]
    if not revealing:
        return []
    finding = Message.finding(
        "ranges-from-rows",
        "this private job would publish the ranges and categories of {columns} without noise, and they come from your "
        "rows. To use public ones, draft it with {--schema SCHEMA}. Or else check each before you propose the job",
        columns=some_of(revealing),
    )
    return [finding]


def unit_warning(column: PersonColumn) -> str:
    """A suspected id doesn't become the unit, so the proposer must edit the draft."""
    return Message.finding(
        "job-protects-rows",
        "this job's ε protects one row, not one person, but column {column} has only {persons:,} ids in {count:,} "
        "rows, so approvals will stop; if they identify persons, the job needs unit = {unit} in [privacy]",
        column=column.name,
        persons=column.persons,
        count=column.rows,
        unit=json.dumps(column.name, ensure_ascii=False),
    )


def unit_notes(persons: PersonColumn | None, suspect: Callable[[], PersonColumn | None]) -> list[str]:
    """Name the privacy unit. Without one, `suspect` looks for a column that may be it."""
    if persons is None:
        column = suspect()
        return [] if column is None else [unit_warning(column)]
    reason = (
        Message.of("repeats ({persons:,} values in {rows:,} rows)", persons=persons.persons, rows=persons.rows)
        if persons.rows
        else Message.of("is the group")
    )
    note = Message.finding(
        "privacy-unit-chosen",
        "{column} {reason}, so it is the privacy unit: epsilon covers all rows of a person. If it doesn't identify "
        "persons, change `unit` in [privacy].",
        column=persons.name,
        reason=reason,
    )
    if persons.missing:
        note += " " + Message.of(
            "{column} is empty in {rows}. Fill in or remove those rows.",
            column=persons.name,
            rows=counted(persons.missing, "row"),
        )
    return [note]
