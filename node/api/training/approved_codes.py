"""Reuses the missing-value codes that this member declared or confirmed when it approved a model's job."""

from collections.abc import Callable, Sequence
from pathlib import Path

from node.api.errors import InvalidArgument
from node.app.consent.lifecycle.stored_approvals import read_selection
from node.app.folder.settings import Folder
from node.base.messages import Message
from node.base.read_hints import as_options, code_hints, describe_inapplicable
from node.base.types import Digest
from node.learning.data.table import required_columns
from node.learning.spec.columns import Boolean, Categorical, Survival
from node.learning.spec.recipe import Recipe
from node.tables import parse_read_as
from node.tables.matcher import Matcher
from node.tables.matching import match_names
from node.tables.read_as import ReadAs, parse_number


def with_approved_codes(
    folder: Path,
    job: Digest | None,
    recipe: Recipe,
    hints: Sequence[str],
    note: Callable[[str], None],
    *,
    labelled: bool,
) -> tuple[str, ...]:
    """Return the user's `hints`, and the approval's codes in the model's columns that those don't mention.

    Raises `InvalidArgument`, `TableError` and `LearnerError`.
    """
    given = parse_read_as(hints)
    if recipe.uses_load_data:
        if given.missing or given.real:
            raise InvalidArgument(describe_inapplicable(hints))
        return tuple(hints)
    if job is None or (selection := read_selection(Folder(folder), job)) is None:
        return tuple(hints)
    approved = parse_read_as(selection.read_as)
    names = [name for name in required_columns(recipe, labelled=labelled) if name != recipe.weight]
    missing, real = (
        [
            f"{name}={value}"
            for column, value in pairs
            for name in match_names(names, [column]).values()
            if not _mentions(given, name, str(value))
        ]
        for pairs in (approved.missing, approved.real)
    )
    for name, _, code in (pair.rpartition("=") for pair in missing):
        if _is_valid(recipe, name, code):
            raise InvalidArgument(
                Message.of(
                    "you approved this job with {missing}, but {code} is also a valid value of that column. If it "
                    "means missing in this file too, pass that option. If not, pass {real}",
                    missing=Message.remedy("missing", f"{name}={code}"),
                    code=code,
                    real=Message.remedy("real", f"{name}={code}"),
                )
            )
    if missing:
        options = as_options(code_hints(missing))
        note(
            Message.finding(
                "approved-codes-used",
                "using {options}, as in your approval of this job. For a value that is real in this file, pass --real",
                options=options,
            )
        )
    return (*hints, *code_hints(missing, real))


def _is_valid(recipe: Recipe, name: str, code: str) -> bool:
    """Whether a numeric code is a category or a truth value of the column, and so may be real in another file."""
    if (number := parse_number(code)) is None:
        return False
    for column in (*recipe.columns, recipe.label):
        if isinstance(column, Categorical) and column.name == name:
            return Matcher(column.categories).spellings([code])[0] in column.categories
    flags = [column.name for column in recipe.columns if isinstance(column, Boolean)]
    if isinstance(recipe.label, Survival | str):
        flags.append(recipe.label if isinstance(recipe.label, str) else recipe.label.event)
    return number in (0, 1) and name in flags


def _mentions(given: ReadAs, column: str, value: str) -> bool:
    codes = [code for name, code in given.missing if match_names([name], [column])]
    return value in codes or parse_number(value) in given.real_in(column)
