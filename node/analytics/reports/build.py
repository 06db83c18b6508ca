"""Builds the report of any result, with the facts that all reports state."""

from dataclasses import replace
from importlib import import_module
from typing import Final

from node.analytics.errors import AnalyticsError
from node.analytics.reports.report import Report
from node.analytics.spec.query import Analysis
from node.analytics.sums.procedure import Result

ENVELOPE: Final = ("kind", "rows", "excluded", "sites", "cohort")
"""The keys that every result has."""
MALFORMED: Final = (LookupError, TypeError, ValueError, AttributeError, ArithmeticError, RecursionError)
"""What a result of the wrong shape can raise."""


def build_report(result: Result, analysis: Analysis) -> Report:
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
    except MALFORMED as error:
        raise AnalyticsError(
            f"the result of this {analysis.query.kind} query is malformed ({type(error).__name__}: {error}). A site "
            "may have sent false sums; run the query again"
        ) from error
    return replace(report, facts=(*facts, *report.facts), json=envelope | report.json)


def _describe_cohort(analysis: Analysis) -> str:
    name = analysis.query.cohort
    if analysis.query.kind == "validate":
        return name
    cohort = analysis.plan.cohorts[name]
    conditions = [*cohort.where, *([f"complete in {', '.join(cohort.complete)}"] if cohort.complete else [])]
    return f"{name} ({'; '.join(conditions)})" if conditions else name
