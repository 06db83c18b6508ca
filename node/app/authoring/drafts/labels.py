"""Decides how a drafted job uses the column that it predicts."""

from dataclasses import replace
from typing import Any

import numpy as np
import pyarrow.compute as pc

from node.app.authoring.drafts.codes import Codes, with_codes
from node.app.authoring.drafts.columns import (
    Input,
    as_label,
    categorical,
    from_schema,
)
from node.app.authoring.drafts.errors import JobDraftError
from node.base.messages import Message
from node.base.ml.ports import LearnerError
from node.base.text import unsafe_character
from node.learning.data.parsing import survival_labels
from node.learning.data.survival import times_and_events
from node.learning.spec.columns import Survival
from node.ledger.contracts.schemas import SchemaColumn
from node.tables import (
    DraftColumn,
    typed,
)


def time_label(label: str, event: str, table: Any, rows: np.ndarray[Any, Any]) -> Input:
    """The entry for a survival job's time, validated as training will validate it. Raises `JobDraftError`."""
    try:
        labels = survival_labels(Survival.model_construct(kind="survival", name=label, event=event), table, rows)
    except LearnerError as error:
        raise JobDraftError(str(error)) from error
    events = times_and_events(labels)[1]
    return Input(
        label,
        "numeric",
        remarks=(
            Message.of("events in your data: {count:,} of {total:,} rows", count=events.sum(), total=len(events)),
        ),
    )


def label_from_cells(column: DraftColumn, cells: Any, codes: Codes) -> Input:
    """The entry for the label column. Raises `JobDraftError` if the column cannot be a label."""
    entry = as_label(column, cells)
    if entry.kind == "date":
        entry = replace(entry, why_not=Message.of("it is a date; convert it to a number, such as a duration in days"))
    if entry.kind == "boolean" and column.type != "integer":
        # Treat yes/no as classes: only 0/1 makes clear which class is the positive one.
        entry = categorical(column, dict(sorted((column.counts or {}).items())))
    if not entry.is_taken or pc.count_distinct(cells).as_py() == 1 or len(entry.category_rows) == 1:
        reason = entry.why_not or Message.of("all rows have the same value")
        raise JobDraftError(
            Message.of(
                "cannot use {column} as the label: {reason}. Choose a 0/1, categorical or numeric column",
                column=column.name,
                reason=reason,
            )
        )
    if entry.kind == "boolean" and codes:
        # A plain 0/1 label has no `missing` list.
        entry = replace(
            categorical(column, {name: column.rows_of(name) for name in "01"}), categories=("0", "1"), rare=()
        )
    if entry.kind == "boolean":
        ones = pc.sum(typed("integer", cells)[0]).as_py()
        return replace(
            entry,
            remarks=(
                Message.of("positive in your data: {count:,} of {total:,} rows", count=ones, total=column.values),
            ),
        )
    for text in (column.name, *entry.categories, *entry.rare):
        if character := unsafe_character(text):
            raise JobDraftError(
                Message.of(
                    "the label {column} contains the control character {character}; remove it",
                    column=repr(column.name),
                    character=character,
                )
            )
    # No log transform: the model would predict the mean of the logarithm, which is far below the label's mean.
    return with_codes(replace(entry, transform=""), codes)


def label_from_schema(column: SchemaColumn) -> Input:
    """The entry for a schema's label column. Raises `JobDraftError` if the column cannot be a label."""
    entry = from_schema(column)
    if not entry.is_taken or entry.kind == "date":
        reason = f"its type in the schema is {column.type}, without categories"
        raise JobDraftError(f"cannot use {column.name} as the label: {reason}. Choose another column")
    is_binary = set(column.categories) == {"0", "1"} or entry.range == ("0", "1")
    return Input(column.name, "boolean") if is_binary else entry
