"""Finds the levels that a site's approval adds to the open columns of an exact study."""

from collections.abc import Iterator, Mapping
from typing import Final

from node.analytics.data.choices import Choices, remedy
from node.analytics.data.column_readers import LevelReader, means_missing
from node.analytics.data.reading import read_columns
from node.analytics.errors import AnalyticsError
from node.analytics.spec.conditions import as_number
from node.analytics.spec.fields import is_name
from node.analytics.spec.level_texts import in_r_order
from node.analytics.spec.names import listed, option
from node.analytics.spec.plan import Plan
from node.base.messages import Message
from node.tables import TableSource
from node.tables.matcher import differing_in_zeros, merged_spellings
from node.tables.read_as import ReadAs

LEVELS_PUBLISHED: Final = "levels-published"
ADDED_MAX: Final = 12
"""For one column. More are probably free text, or another coding."""

Added = Mapping[str, Mapping[str, int]]
"""The rows of each new level, by column."""


def find_levels(source: TableSource, plan: Plan, choices: Choices, read_as: ReadAs) -> Added:
    """Doubtful values stay undeclared, and so stop the approval. Raises `AnalyticsError`."""
    for name in plan.open_columns:
        if name in choices.drop_undeclared:
            # Another owner could add the level, which would bring the rows back.
            raise AnalyticsError(
                Message.error(
                    "open-column-dropped",
                    "{column} is open, so it has no undeclared levels to drop. Treat a value as missing with "
                    "{missing}, or have the column's `open` removed in an amendment",
                    column=name,
                    missing=option("--missing", name, "VALUE"),
                )
            )
    readers = read_columns(source, plan, choices, read_as)[1] if plan.open_columns else {}
    added = {name: _new_levels(own) for name in plan.open_columns if isinstance(own := readers[name], LevelReader)}
    return {name: levels for name, levels in added.items() if levels}


def unconfirmed_levels(added: Added, plan: Plan, choices: Choices) -> Iterator[str]:
    """What stops the approval, even an unattended one: a rare value could be a name, and the ledger keeps it."""
    for name, levels in added.items():
        rare = [level for level, rows in levels.items() if not plan.may_add_level(level, rows)]
        if rare := [level for level in rare if level not in choices.real.get(name, ())]:
            yield Message.error(
                "rare-levels-published",
                "{column}: approving would publish {values}, which fewer than {k} of your rows have. If those "
                "are standard categories, pass {real}. Or pass {missing} for each, or {omit}",
                column=name,
                values=listed(rare),
                k=plan.k,
                real=Message(" ").join(remedy("real", name, level) for level in rare),
                missing=option("--missing", name, "VALUE"),
                omit=remedy("omit", name),
            )


def describe_levels(added: Added, plan: Plan, choices: Choices) -> Iterator[str]:
    """The findings about the common levels that the owner has not named. `unconfirmed_levels` has the rare ones."""
    for name, rows in added.items():
        unnamed = [level for level in rows if level not in choices.real.get(name, ())]
        levels = [level for level in unnamed if plan.may_add_level(level, rows[level])]
        if not levels:
            continue
        yield Message.finding(
            LEVELS_PUBLISHED,
            "{column}: approving adds {values} to the plan, permanently and for all members to read. If that is "
            "another spelling of a level, recode it. To keep it private, pass {missing}",
            column=name,
            values=listed(levels),
            missing=remedy("missing", name, levels[0]),
        )


def _new_levels(reader: LevelReader) -> dict[str, int]:
    column, rows = reader.column, merged_spellings(reader.undeclared)
    if reader.coding_problem() or differing_in_zeros(list(reader.undeclared), column.levels):
        return {}
    # A word among numbers would change how models use the column.
    has_numbers = all(as_number(level) is not None for level in column.levels)
    added: list[str] = []
    # In ascending order, so that an 8 after a new 7 is not taken for a missing code.
    for text in in_r_order(rows):
        known = column.model_copy(update={"levels": (*column.levels, *added)})
        is_level = is_name(text) and not means_missing(text, known, is_labelled=True)
        if is_level and (not has_numbers or as_number(text) is not None):
            added.append(text)
    return {level: rows[level] for level in added} if len(added) <= ADDED_MAX else {}
