"""Format 2 of saved results: format 1, with a column's name quoted in a suggested command. **Frozen** like format 1."""

from collections.abc import Collection
from dataclasses import replace

from node.analytics.reports.format1 import build as format1
from node.analytics.reports.format1.inputs import Analysis, Result
from node.analytics.reports.format1.remedies import option
from node.analytics.reports.format1.report import Report


def build_report(result: Result, analysis: Analysis, incomplete: Collection[str]) -> Report:
    """The report of a query's result. Raises `AnalyticsError` if the result is malformed."""
    report = format1.build_report(result, analysis, incomplete)
    if analysis.query.kind != "km":
        return report
    time = result["time"]
    quoted = option("--time-grid", (f"`{time}`" if "=" in time else time) + "=FROM:TO:STEP")
    warnings = [text.replace(f"--time-grid {time}=FROM:TO:STEP", quoted) for text in report.warnings]
    return replace(report, warnings=tuple(warnings), json=report.json | {"warnings": warnings})
