"""The report of a count."""

from node.analytics.reports.format1.descriptive import count_or_hidden
from node.analytics.reports.format1.report import Cell, Report, Table
from node.analytics.reports.format4.inputs import Analysis, Result


def report(result: Result, analysis: Analysis) -> Report:
    """The rows in the cohort, and the others."""
    row = (Cell(result["cohort"], result["cohort"]), *(count_or_hidden(result[key]) for key in ("rows", "excluded")))
    return Report("Count", (Table("Count", ("cohort", "rows", "excluded"), (row,)),), json=dict(result))
