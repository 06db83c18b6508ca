"""Chooses the categories that a member adds to a job's open columns, and explains the effect on its rows."""

from collections.abc import Mapping, Sequence

import numpy as np

from node.base.messages import Message
from node.learning.data.advice import examples_of, rows_have, unknown_categories
from node.learning.data.range_errors import NO_SHARED_CATEGORY
from node.learning.data.rows import MISSING, Rows
from node.learning.spec.columns import Categorical
from node.learning.spec.models import Perceptron, Program
from node.learning.spec.open_categories import (
    can_add,
    in_tiers,
    limits_of,
    open_columns,
    union,
)
from node.learning.spec.preprocessing import Preprocessing
from node.learning.spec.recipe import Recipe
from node.learning.spec.statistics import CATEGORY_ROWS_MIN
from node.tables.matcher import differing_in_zeros
from node.tables.value_labels import why_coded_differently

_QUOTED_MAX = 3


def additions_of(recipe: Recipe, rows: Rows) -> dict[str, tuple[str, ...]]:
    """Return the most common undeclared categories that have enough rows, in tiers."""
    ranked, limits = {}, limits_of(recipe.model)
    for column in open_columns(recipe):
        counts = rows.undeclared[column.name].counts(rows.codes[column.name])
        common = [(-count, name) for name, count in counts.items() if count >= CATEGORY_ROWS_MIN]
        ranked[column.name] = [name for _, name in sorted(common) if can_add(column, name)][: limits.per_column]
    chosen = union([ranked], limits.per_member)
    return {column: in_tiers(sorted(names, key=ranked[column].index)) for column, names in chosen.items()}


def notes_on_additions(recipe: Recipe, rows: Rows) -> list[str]:
    """Tell the data's owner which names it shares, and how many rows have a category that it doesn't share."""
    notes, additions, limits = [], additions_of(recipe, rows), limits_of(recipe.model)
    for column in recipe.columns:
        if not isinstance(column, Categorical) or not column.open:
            continue
        codes, added = rows.codes[column.name], additions.get(column.name, ())
        counts = rows.undeclared[column.name].counts(codes)
        left_out = sum(counts.values()) - sum(counts[name] for name in added)
        parts = []
        if added:
            names = ", ".join(map(repr, added[:_QUOTED_MAX]))
            if len(added) > _QUOTED_MAX:
                names = Message.of("{names} and {count} more", names=names, count=len(added) - _QUOTED_MAX)
            parts.append(Message.of("the other participants will see that you have {names}", names=names))
        if added and column.categories and 2 * sum(counts.values()) > np.count_nonzero(codes != MISSING):
            parts.append(
                Message.of(
                    "if these are other names for the job's categories, such as {category!r}, map them with "
                    "{lepton data convert}",
                    category=column.categories[0],
                )
            )
        if differing_in_zeros(counts, column.categories):
            parts.append(
                Message.of(
                    "some of your values differ from a listed category only in leading zeros or trailing zeros; "
                    "if they are that category, export the column again as text"
                )
            )
        if left_out and isinstance(recipe.model, Program):
            parts.append(
                Message.of(
                    "{rows_have} an unlisted category, which is ignored because a program's inputs are fixed when"
                    " the job is proposed; ask the proposer to list it",
                    rows_have=rows_have(left_out),
                )
            )
        elif left_out and recipe.start is None:
            parts.append(
                Message.of(
                    "{rows_have} a category that you don't add (it needs {minimum} rows and a short, printable "
                    "name; at most {per_column} per column and {per_member} in total), which is ignored unless "
                    "another participant adds it",
                    rows_have=rows_have(left_out),
                    minimum=CATEGORY_ROWS_MIN,
                    per_column=limits.per_column,
                    per_member=limits.per_member,
                )
            )
        elif left_out:
            parts.append(
                Message.of(
                    "{rows_have} an unlisted category, which is ignored unless the model has it",
                    rows_have=rows_have(left_out),
                )
            )
        description = Message("; ").join(parts)
        if added:
            template = "column {column}: {description}"
            notes.append(Message.finding("categories-shared", template, column=column.name, description=description))
        elif parts:
            notes.append(unknown_categories(column.name, left_out, rows.count, description))
    return notes


def coded_differently(recipe: Recipe, rows: Rows, trained: Mapping[str, Sequence[str]] | None = None) -> dict[str, str]:
    """Return a reason for each open column that seems to have other names for all categories, such as 1 for male.

    `trained` has a model's categories, which include those that members added.
    """
    reasons = {}
    for column in recipe.columns:
        if not isinstance(column, Categorical) or not column.open:
            continue
        codes, name = rows.codes[column.name], column.name
        known = column.categories if trained is None else (*column.categories, *trained[name])
        if np.isin(codes, [rows.code_of(column, category) for category in known]).any():
            continue
        counts = rows.undeclared[name].counts(codes)
        if why := why_coded_differently(name, column.categories, counts, is_labelled=name in rows.value_labelled):
            reasons[name] = Message.note(
                NO_SHARED_CATEGORY,
                "no value is one of the job's categories, such as {categories}: {reason}",
                categories=str(list(column.categories[:_QUOTED_MAX]))[1:-1],
                reason=why,
            )
    return reasons


def notes_on_unseen(preprocessing: Preprocessing, rows: Rows) -> list[str]:
    """Count the rows whose category in an open column is neither declared nor was added in training."""
    notes = []
    for column in preprocessing.recipe.columns:
        if isinstance(column, Categorical) and column.name in rows.undeclared:
            known = (*column.categories, *preprocessing.categories[column.name])
            if unseen := rows.counts_except(column, known):
                count = sum(unseen.values())
                text = Message.of(
                    "{rows_have} a category that the model does not know, and ignores", rows_have=rows_have(count)
                )
                notes.append(unknown_categories(column.name, count, rows.count, text + examples_of(unseen, known)))
    return notes


def max_growth(recipe: Recipe) -> int:
    """Return the most parameters that one member's additions can add to the model."""
    first_layer = recipe.model.hidden[0] if isinstance(recipe.model, Perceptron) else max(1, len(recipe.classes))
    limits = limits_of(recipe.model)
    return first_layer * min(limits.per_column * len(open_columns(recipe)), limits.per_member)
