"""The facts that a reader needs to reproduce checkboxes, derived columns and splines."""

import re
from collections.abc import Iterator

from node.analytics.reports.inputs import Analysis
from node.analytics.reports.report import Fact
from node.analytics.spec.regression import Regression
from node.analytics.spec.validation import Validate


def definitions(analysis: Analysis) -> Iterator[Fact]:
    """How the query's columns are read or computed."""
    if isinstance(analysis.query, Validate):
        return  # It reads no column of the plan.
    if checkboxes := _checkboxes(analysis):
        yield "Checkboxes", f"{', '.join(checkboxes)} (an empty cell counts as no)"
    if derived := _derived_columns(analysis):
        yield "Derived columns", "; ".join(derived)
    if fits := analysis.query.fits:
        yield "Earlier fits", f"{', '.join(fits)}; standard errors and tests treat their predictions as known"
    if knots := [f"{low:.15g} and {high:.15g} in {call}" for call, (low, high) in _boundary_knots(analysis).items()]:
        yield "Boundary knots", "; ".join(knots)


def spline_warnings(analysis: Analysis) -> Iterator[str]:
    """Names the splines whose boundary knots neither the call nor the plan chose."""
    columns = analysis.plan.columns
    for call, (low, high) in _boundary_knots(analysis).items():
        is_planned = any(name in call and column.boundary_knots == (low, high) for name, column in columns.items())
        if "Boundary.knots" not in call and not is_planned:
            yield (
                f"{call} took its boundary knots from the column's histogram cuts. R's default, the range of the rows, "
                "is another model, with other estimates and tests for every term. For R's model, add "
                "Boundary.knots = c(MIN, MAX) to the call, with the column's range. For this model in R, add "
                f"Boundary.knots = c({low:.15g}, {high:.15g})."
            )


def _checkboxes(analysis: Analysis) -> list[str]:
    query = analysis.query
    cohort = analysis.plan.cohorts[query.cohort]
    conditions = " ".join((*cohort.where, *query.where))
    declared = [name for name, column in analysis.plan.columns.items() if column.checkbox]
    return [name for name in declared if name in query.columns or name in conditions]


def _derived_columns(analysis: Analysis) -> list[str]:
    """The definitions of those that the query names, directly or through others."""
    query = analysis.query
    cohort = analysis.plan.cohorts[query.cohort]
    text = " ".join((*_named_columns(analysis), *cohort.complete, *cohort.where, *query.where))
    used = []
    # An expression can name only the columns before its own.
    for name, column in reversed(analysis.plan.columns.items()):
        if column.expression and re.search(rf"(?<![\w.]){re.escape(name)}(?![\w.])", text):
            used.append(f"{name} = {column.expression}")
            text += f" {column.expression}"
    return used


def _named_columns(analysis: Analysis) -> list[str]:
    """The query's columns. Their order matters, because a name with a space can match two neighbours."""
    query = analysis.query
    if isinstance(query, Regression):
        return _model_columns(query)
    return [*query.complete_columns, *(name for name in query.columns if name not in query.complete_columns)]


def _model_columns(model: Regression) -> list[str]:
    names = [*model.outcome_columns, *(variable.column for variable in model.variables), *model.special_columns]
    names += filter(None, (model.cluster, model.weights))
    names += model.auxiliary
    if model.ipw is not None:
        names += _model_columns(model.ipw)
    return names


def _boundary_knots(analysis: Analysis) -> dict[str, tuple[float, float]]:
    """The outer knots of each call of `ns()`."""
    query = analysis.query
    if not isinstance(query, Regression):
        return {}
    variables = query.variables
    if query.ipw is not None:
        variables += query.ipw.variables
    return {each.column: (each.knots[0], each.knots[-1]) for each in variables if each.knots}
