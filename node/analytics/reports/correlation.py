"""The report of a correlation matrix."""

from node.analytics.reports.inputs import Analysis, Result
from node.analytics.reports.numbers import fixed, text_cell
from node.analytics.reports.report import Cell, Report, Table


def report(result: Result, analysis: Analysis) -> Report:
    """The matrix, with a row and a column for each variable."""
    labels = [analysis.plan.label(name, unit=False) for name in result["variables"]]
    rows = tuple(
        (text_cell(label), *(Cell(value, fixed(value, 3)) for _, value in zip(labels, line, strict=True)))
        for label, line in zip(labels, result["matrix"], strict=True)
    )
    title = "Pearson correlations"
    facts = (("Missing values", 'only rows that are complete in all these columns, as cor(use = "complete.obs")'),)
    is_undefined = any(None in line for line in result["matrix"])
    warnings = ("A correlation is NA if one of its columns is constant in these rows.",) if is_undefined else ()
    return Report(title, (Table(title, ("Variable", *labels), rows),), facts, warnings, json=dict(result))
