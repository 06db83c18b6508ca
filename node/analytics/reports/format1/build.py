"""Builds the report of any result, with the facts that all reports state."""

from collections.abc import Collection, Iterator
from dataclasses import replace
from importlib import import_module
from typing import Final

from node.analytics.errors import AnalyticsError
from node.analytics.reports.format1.inputs import Analysis, Result, Validate
from node.analytics.reports.format1.remedies import listed, unneeded_columns
from node.analytics.reports.format1.report import Report

ENVELOPE: Final = ("kind", "rows", "excluded", "sites", "cohort", "trimmed", "dropped", "uninformative")
"""The keys that every result has."""
MALFORMED: Final = (LookupError, TypeError, ValueError, AttributeError, ArithmeticError, RecursionError)
"""What a result of the wrong shape can raise."""


def build_report(result: Result, analysis: Analysis, incomplete: Collection[str]) -> Report:
    """The report of a query's result. Raises `AnalyticsError` if the result is malformed."""
    # Each kind has a module of its name. Only some of them need scipy, which is slow to import.
    module = import_module(f"{__package__}.{analysis.query.kind}")
    try:
        report: Report = module.report(result, analysis)
        facts = (
            ("Rows used", f"{result['rows']:,}"),
            ("Rows excluded", f"{result['excluded']:,}"),
            ("Sites", ", ".join(result["sites"])),
            ("Cohort", _describe_cohort(analysis)),
        )
        envelope = {key: result[key] for key in ENVELOPE}
        warnings = (*_exclusions(result, analysis, incomplete), *report.warnings)
    except MALFORMED as error:
        raise AnalyticsError(
            f"the result of this {analysis.query.kind} query is malformed ({type(error).__name__}: {error}). A site "
            "may have sent false sums; run the query again"
        ) from error
    json = envelope | report.json | {"warnings": list(warnings)}
    return replace(report, facts=(*facts, *report.facts), warnings=warnings, json=json)


def _exclusions(result: Result, analysis: Analysis, incomplete: Collection[str]) -> Iterator[str]:
    """Each reason why the rows may not be R's complete cases."""
    query = analysis.query
    if result["trimmed"]:
        yield (
            f"At least one site excluded further rows of this cohort, which would otherwise isolate fewer than "
            f"{analysis.k} of its rows. The result differs from that of the whole cohort."
        )
    if result["dropped"]:
        yield (
            "At least one site excluded further rows: its owner dropped them from the study, or omitted a column. "
            "The result may differ from that of the whole cohort."
        )
    if result["uninformative"]:
        yield (
            "At least one site excluded all its rows, because they have no events, or only events. Its `site` "
            "coefficient would be infinite, and its rows would not affect the other terms."
        )
    if incomplete and not isinstance(query, Validate):
        columns, remedy = unneeded_columns(analysis.plan, query.cohort, query.complete_columns, incomplete)
        if columns:
            yield (
                f"Cohort {query.cohort!r} also excludes rows without {listed(columns)}, which this query does not "
                f"need. For its own complete cases, {remedy}"
            )


def _describe_cohort(analysis: Analysis) -> str:
    name = analysis.query.cohort
    if analysis.query.kind == "validate":
        return name
    cohort = analysis.plan.cohorts[name]
    conditions = [*cohort.where, *([f"complete in {', '.join(cohort.complete)}"] if cohort.complete else [])]
    return f"{name} ({'; '.join(conditions)})" if conditions else name
