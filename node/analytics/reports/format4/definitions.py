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
    variables = [each for term in query.terms for each in term] if isinstance(query, Glm | Cox) else []
    if splines := {each.column: each.knots for each in variables if each.knots}:
        yield "Boundary knots", "; ".join(f"{k[0]:.15g} and {k[-1]:.15g} in {name}" for name, k in splines.items())
