"""Describes a model's formula, and how its outcome and its variables are coded."""

from collections.abc import Iterator

from node.analytics.reports.inputs import Plan
from node.analytics.spec.level_texts import is_logical, level_labels, level_numbers
from node.analytics.spec.names import quote
from node.analytics.spec.regression import Regression, Variable


def formula_text(query: Regression) -> str:
    """The formula. Unlike `query.formula`, it keeps the intercept in `y ~ 1 + cluster(id)`, as saved pages do."""
    if query.cluster is None:
        return query.formula
    unclustered = query.model_copy(update={"cluster": None})
    return f"{unclustered.formula} + cluster({query.group_label(query.cluster)})"


def has_event(plan: Plan, query: Regression) -> bool:
    """Whether the outcome is one level against the rest, and not a number."""
    if query.needs_event or query.event_level is not None:
        return True
    return any(_is_factor(plan, response) for response in query.responses)


def describe_event(plan: Plan, query: Regression) -> str:
    """The modelled level, such as `disease = 1`: the named one, or else the second unless that is the reference."""
    levels = plan.column(query.outcome).levels
    if query.event_level is not None:
        event = levels.index(query.event_level)
    elif query.references.get(query.outcome) == levels[1]:
        event = 0
    else:
        event = 1
    return f"{query.outcome} = {level_labels(levels)[event]}"


def trend_warnings(plan: Plan, query: Regression) -> Iterator[str]:
    """Names the categorical columns that are fitted as numbers. The labels of a derived factor never are."""
    for variable in query.variables:
        column = plan.column(variable.column)
        is_number = variable.transform == "none" and column.r_class is None and not _is_factor(plan, variable)
        if is_number and len(column.levels) > 2:
            yield (
                f"{variable.column} has numbers as levels, so it is fitted as a linear trend, as in R. "
                f"To compare its levels, write factor({quote(variable.column)})."
            )


def _is_factor(plan: Plan, variable: Variable) -> bool:
    """Whether a column of the plan is coded by indicators. One whose levels are numbers needs `factor()` for that."""
    if variable.transform != "none":
        return variable.transform == "factor"
    levels = plan.column(variable.column).levels
    return bool(levels) and (is_logical(levels) or not level_numbers(levels))
