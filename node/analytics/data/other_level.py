"""The level `(other)`, which stands for every value that a column's plan doesn't list.

Each site reads its own values into it, so none is published. It is an ordinary level for everything but the reading.
"""

from collections.abc import Collection, Mapping, Sequence

from node.analytics.data.values import is_marker
from node.analytics.spec.conditions import as_number
from node.analytics.spec.level_texts import OTHER, level_numbers
from node.analytics.spec.names import LISTED_MAX, listed, option
from node.analytics.spec.plan import CategoricalColumn
from node.analytics.spec.plan_columns import CODES_MAX, LEVELS_MAX
from node.base.messages import Message
from node.tables import is_customary_code
from node.tables.matcher import Matcher


def takes_others(column: CategoricalColumn) -> bool:
    """Whether undeclared values are read as `(other)`. An open column gains them as levels instead."""
    return OTHER in column.levels and not column.open


def is_missing_code(text: str, levels: Sequence[str]) -> bool:
    """Whether a value is no category: a marker such as `?`, or a code such as -9 among words."""
    number = as_number(text)
    if number is None:
        return is_marker(text)
    return is_customary_code(number) and all(as_number(level) is None for level in levels)


def with_other(column: CategoricalColumn, values: Collection[str]) -> CategoricalColumn:
    """A drafted column that fits all of the drafting site's `values`, and most of what other sites may have.

    A column of two levels may be an outcome, and one of numbers may be used as a number. Another level would prevent
    that, so they get it only if the drafting site needs it.
    """
    names = Matcher(column.levels, column.missing).spellings(list(values))
    unlisted = [text for text in names if text not in (*column.levels, *column.missing)]
    codes = [text for text in unlisted if is_missing_code(text, column.levels)]
    levels = tuple(level for level in column.levels if level != OTHER)
    if len(unlisted) > len(codes) or OTHER in column.levels or (len(levels) > 2 and not level_numbers(levels)):
        levels = (*levels[: LEVELS_MAX - 1], OTHER)
    return column.model_copy(update={"levels": levels, "missing": (*column.missing, *codes)[:CODES_MAX]})


def describe_others(name: str, undeclared: Mapping[str, int], declared: Mapping[str, int], k: int) -> str:
    """The finding for the owner, given its rows with each undeclared value and with each listed level."""
    common = [text for text, rows in undeclared.items() if rows >= k]
    absent = [level for level, rows in declared.items() if not rows]
    is_majority = sum(undeclared.values()) > sum(declared.values())
    if absent and (common or (is_majority and sum(undeclared.values()) >= k)):
        return Message.finding(
            "levels-may-be-respelled",
            "{column}: {values} would be read as {other!r}, and none of your rows has {absent}. If those are the same "
            "categories, recode them with `{lepton data convert}`. To add a level instead, run: {lepton study amend} "
            "{level}",
            column=name,
            values=listed(undeclared),
            other=OTHER,
            absent=listed(absent),
            level=" ".join(option("--level", name, text) for text in common[:LISTED_MAX] or ["LEVEL"]),
        )
    return Message.finding(
        "levels-read-as-other",
        "{column}: {values} in your table is read as {other!r}, and stays private",
        column=name,
        values=listed(undeclared),
        other=OTHER,
    )
