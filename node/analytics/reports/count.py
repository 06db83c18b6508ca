"""The report of a count."""

from node.analytics.reports.descriptive import count_or_hidden
from node.analytics.reports.inputs import Analysis, Result
from node.analytics.reports.report import Cell, Report, Table


def report(result: Result, analysis: Analysis) -> Report:
    """The rows in the cohort, and the others."""
    row = (Cell(result["cohort"], result["cohort"]), *(count_or_hidden(result[key]) for key in ("rows", "excluded")))
    return Report("Count", (Table("Count", ("cohort", "rows", "excluded"), (row,)),), json=dict(result))
