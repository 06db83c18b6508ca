"""Builds the report of any result, with the facts that all reports state."""

from collections.abc import Collection, Iterator
from dataclasses import replace
from importlib import import_module

from node.analytics.errors import AnalyticsError
from node.analytics.reports.format1.build import ENVELOPE, MALFORMED, _describe_cohort, _exclusions
from node.analytics.reports.format1.report import Report
from node.analytics.reports.format4.inputs import Analysis, Result, Validate


def build_report(result: Result, analysis: Analysis, incomplete: Collection[str]) -> Report:
    """The report of a query's result. Raises `AnalyticsError` if the result is malformed."""
    # Only some kinds need scipy, which is slow to import.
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
    return replace(report, facts=(*facts, *report.facts, *_checkboxes(analysis)), warnings=warnings, json=json)


def _checkboxes(analysis: Analysis) -> Iterator[tuple[str, str]]:
    plan, query = analysis.plan, analysis.query
    if isinstance(query, Validate):
        return
    columns = (*query.complete_columns, *query.variables)
    conditions = " ".join((*plan.cohorts[query.cohort].where, *query.where))
    if used := [
        name for name, each in plan.columns.items() if each.checkbox and (name in columns or name in conditions)
    ]:
        yield "Checkboxes", f"{', '.join(used)} (an empty cell counts as no)"
