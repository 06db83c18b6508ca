"""How R reads a column with given levels from a CSV file: as numbers, as logical values, or as a factor."""

import math
import re
from collections.abc import Sequence
from typing import Final

from node.analytics.reports.format1.inputs import SITE, Cox, Glm, Plan, Variable

_NUMBER: Final = re.compile(r"[+-]?(\d+\.?\d*|\.\d+)([eE][+-]?\d+)?", re.ASCII)
_LOGICAL: Final = dict.fromkeys(("F", "FALSE", "False", "false"), 0.0) | dict.fromkeys(
    ("T", "TRUE", "True", "true"), 1.0
)


def declared_levels(plan: Plan, name: str) -> tuple[str, ...]:
    """A categorical column's levels, and nothing for any other name."""
    column = plan.columns.get(name)
    return () if column is None else column.levels


def is_logical(levels: Sequence[str]) -> bool:
    """Whether the levels are false and true."""
    return len(levels) == 2 and {_LOGICAL.get(level) for level in levels} == {0, 1}


def level_numbers(levels: Sequence[str]) -> tuple[float, ...]:
    """The levels as numbers, or nothing unless all are distinct numbers or logical values."""
    if is_logical(levels):
        return tuple(_LOGICAL[level] for level in levels)
    numbers = tuple(float(level) for level in levels if _NUMBER.fullmatch(level))
    return numbers if len(set(filter(math.isfinite, numbers))) == len(levels) else ()


def level_labels(levels: Sequence[str]) -> tuple[str, ...]:
    """The levels as R prints them in a coefficient's name: `TRUE` for `true`, and `1` for `1.0`."""
    if is_logical(levels):
        return tuple("TRUE" if _LOGICAL[level] else "FALSE" for level in levels)
    labels = tuple(f"{number:z.15g}" for number in level_numbers(levels))
    return labels if len(set(labels)) == len(levels) else tuple(levels)


def is_factor(plan: Plan, variable: Variable) -> bool:
    """Whether a variable is coded by indicators. A column whose levels are numbers needs `factor()` for that."""
    if variable.transform != "none":
        return variable.transform == "factor"
    levels = declared_levels(plan, variable.column)
    return variable.column == SITE or (bool(levels) and (is_logical(levels) or not level_numbers(levels)))


def has_event(plan: Plan, query: Glm | Cox) -> bool:
    """Whether the outcome is one level against the rest, and not a number."""
    if isinstance(query, Cox) or query.event_level is not None:
        return True
    return query.family == "binomial" or is_factor(plan, query.response)


def event_code(plan: Plan, query: Glm | Cox) -> int:
    """The outcome's level that is the event: the named one, or else the second unless that is the reference."""
    levels = declared_levels(plan, query.outcome)
    if query.event_level is not None:
        return levels.index(query.event_level)
    return 0 if query.references.get(query.outcome) == levels[1] else 1
