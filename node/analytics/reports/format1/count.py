"""The report of a count."""

from node.analytics.reports.format1.inputs import Analysis, Result
from node.analytics.reports.format1.report import Cell, Report, Table


def report(result: Result, analysis: Analysis) -> Report:
    """The rows in the cohort, and the others."""
    counts = (Cell(result[key], f"{result[key]:,}") for key in ("rows", "excluded"))
    row = (Cell(result["cohort"], result["cohort"]), *counts)
    return Report("Count", (Table("Count", ("cohort", "rows", "excluded"), (row,)),), json=dict(result))
