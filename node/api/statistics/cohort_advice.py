"""Explains a guarded query's failure by the rows that its cohort excludes needlessly."""

from collections.abc import Collection

from node.analytics.data.cohort_choice import unneeded_columns
from node.analytics.spec.names import listed
from node.analytics.spec.query import Analysis
from node.base.messages import Message


def with_cohort_advice(reason: str, analysis: Analysis, incomplete: Collection[str]) -> str:
    """Add the cohort's unused columns, if it has any. `incomplete` are those with missing values at some site."""
    plan, query = analysis.plan, analysis.query
    if not analysis.is_guarded or query.kind == "validate" or query.cohort not in plan.cohorts:
        return reason
    columns, remedy = unneeded_columns(plan, query.cohort, query.complete_columns, incomplete)
    if not columns:
        return reason
    return Message.of(
        "{reason} But first note that cohort {cohort!r} also excludes rows without {columns}, which this query does "
        "not need. For its own complete cases, {remedy}",
        reason=reason,
        cohort=query.cohort,
        columns=listed(columns),
        remedy=remedy,
    )
