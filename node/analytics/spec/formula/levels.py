"""How R reads a column with given levels from a CSV file: as numbers, as logical values, or as a factor."""

from node.analytics.spec.expressions.syntax import parse_expression
from node.analytics.spec.level_texts import declared_spelling, is_logical, level_labels, level_numbers
from node.analytics.spec.plan import SITE, CategoricalColumn, Plan, column_numbers, type_of
from node.analytics.spec.pooled import Resolver
from node.analytics.spec.regression import Regression, Variable

__all__ = ["declared_spelling", "is_logical", "level_labels", "level_numbers"]


def declared_levels(plan: Plan, name: str) -> tuple[str, ...]:
    """A categorical column's levels, and nothing for any other name."""
    column = plan.columns.get(name)
    return column.levels if isinstance(column, CategoricalColumn) else ()


def declared_numbers(plan: Plan, name: str) -> tuple[float, ...]:
    """The numbers that a categorical column's levels stand for, and nothing for any other name."""
    return column_numbers(plan.columns.get(name))


def is_factor(plan: Plan, variable: Variable) -> bool:
    """Whether a variable is coded by indicators. A column whose levels are numbers needs `factor()` for that."""
    if variable.transform == "expression":
        return type_of(plan.columns, Resolver(plan).resolve(parse_expression(variable.column))).kind != "number"
    if variable.transform != "none":
        return variable.transform == "factor"
    levels = declared_levels(plan, variable.column)
    is_number = bool(declared_numbers(plan, variable.column)) and not is_logical(levels)
    return variable.column == SITE or (bool(levels) and not is_number)


def has_event(plan: Plan, query: Regression) -> bool:
    """Whether the outcome is one level against the rest, and not a number."""
    if query.needs_event or query.event_level is not None:
        return True
    return any(is_factor(plan, response) for response in query.responses)


def event_code(plan: Plan, query: Regression) -> int:
    """The outcome's level that is the event: the named one, or else the second unless that is the reference."""
    levels = declared_levels(plan, query.outcome)
    if query.event_level is not None:
        return levels.index(query.event_level)
    return 0 if query.references.get(query.outcome) == levels[1] else 1
