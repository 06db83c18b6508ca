"""Format 3 of saved results: format 2, for plans that may have checkboxes. **Frozen** like format 1."""

from collections.abc import Collection
from dataclasses import dataclass, replace

from node.analytics.reports.format1 import inputs
from node.analytics.reports.format1.report import Report
from node.analytics.reports.format2 import build_report as build_earlier_report


class _Column(inputs.Column):
    checkbox: bool = False


class _Plan(inputs.Plan):
    columns: dict[str, _Column]  # type: ignore[assignment]


@dataclass(frozen=True, slots=True)
class Analysis(inputs.Analysis):
    """Everything besides the result that a report depends on."""

    checkboxes: tuple[str, ...]


def read_analysis(plan: object, query: object, k: int | None = None) -> Analysis:
    """Parse a plan and a query. `k` overrides the plan's threshold. Raises `ValueError`."""
    parsed = _Plan.model_validate(plan)
    earlier = inputs.read_analysis(parsed.model_dump(exclude={"columns": {"__all__": {"checkbox"}}}), query, k)
    checkboxes = tuple(name for name, column in parsed.columns.items() if column.checkbox)
    return Analysis(earlier.plan, earlier.query, earlier.k, checkboxes)


def build_report(result: inputs.Result, analysis: Analysis, incomplete: Collection[str]) -> Report:
    """The report of a query's result. Raises `AnalyticsError` if the result is malformed."""
    report, query = build_earlier_report(result, analysis, incomplete), analysis.query
    if isinstance(query, inputs.Validate):
        return report
    columns = (*query.complete_columns, *query.variables)
    conditions = " ".join(analysis.plan.cohorts[query.cohort].where)
    if used := [name for name in analysis.checkboxes if name in columns or name in conditions]:
        return replace(report, facts=(*report.facts, ("Checkboxes", f"{', '.join(used)} (an empty cell counts as no)")))
    return report
