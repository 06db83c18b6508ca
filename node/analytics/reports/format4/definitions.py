"""The facts that a reader needs to reproduce derived columns and splines."""

import re
from collections.abc import Iterator

from node.analytics.reports.format4.inputs import Analysis, Cox, Glm, Validate


def definitions(analysis: Analysis) -> Iterator[tuple[str, str]]:
    """The derived columns that the query names, directly or through others, and the boundary knots of its splines."""
    plan, query = analysis.plan, analysis.query
    if isinstance(query, Validate):
        return
    cohort = plan.cohorts[query.cohort]
    names = [*query.complete_columns, *(each for each in query.variables if isinstance(each, str))]
    text, used = " ".join((*names, *cohort.complete, *cohort.where, *query.where)), []
    for name, column in reversed(plan.columns.items()):
        if column.expression and re.search(rf"(?<![\w.]){re.escape(name)}(?![\w.])", text):
            used.append(f"{name} = {column.expression}")
            text += f" {column.expression}"
    if used:
        yield "Derived columns", "; ".join(used)
    if splines := _splines(analysis):
        yield "Boundary knots", "; ".join(f"{k[0]:.15g} and {k[-1]:.15g} in {name}" for name, k in splines.items())


def spline_warnings(analysis: Analysis) -> Iterator[str]:
    """Names the splines whose boundary knots neither the call nor the plan chose."""
    for call, knots in _splines(analysis).items():
        outer, columns = (knots[0], knots[-1]), analysis.plan.columns.items()
        is_planned = any(name in call and column.boundary_knots == outer for name, column in columns)
        if "Boundary.knots" not in call and not is_planned:
            yield (
                f"{call} took its boundary knots from the column's histogram cuts. R's default, the range of the rows, "
                "is another model, with other estimates and tests for every term. For R's model, add "
                "Boundary.knots = c(MIN, MAX) to the call, with the column's range. For this model in R, add "
                f"Boundary.knots = c({outer[0]:.15g}, {outer[1]:.15g})."
            )


def _splines(analysis: Analysis) -> dict[str, tuple[float, ...]]:
    query = analysis.query
    terms = (*query.terms, *(query.ipw.terms if query.ipw else ())) if isinstance(query, Glm | Cox) else ()
    return {each.column: each.knots for term in terms for each in term if each.knots}
