"""The report of Kaplan-Meier curves."""

from dataclasses import replace

from node.analytics.reports.format1 import km
from node.analytics.reports.format1.remedies import option
from node.analytics.reports.format1.report import Report
from node.analytics.reports.format4.inputs import Analysis, Result


def report(result: Result, analysis: Analysis) -> Report:
    """The curves, their medians and the log-rank test."""
    earlier, time = km.report(result, analysis), result["time"]
    quoted = option("--time-grid", (f"`{time}`" if "=" in time else time) + "=FROM:TO:STEP")
    warnings = (text.replace(f"--time-grid {time}=FROM:TO:STEP", quoted) for text in earlier.warnings)
    return replace(earlier, warnings=tuple(warnings))
