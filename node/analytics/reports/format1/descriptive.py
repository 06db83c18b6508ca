"""What the reports of Table 1, crosstabs and histograms share: hidden cells, and the notes on suppression."""

from typing import Final

from node.analytics.reports.format1.inputs import Analysis
from node.analytics.reports.format1.numbers import count_cell
from node.analytics.reports.format1.report import Cell

HIDDEN: Final = Cell(None, "*")


def count_or_hidden(count: int | None) -> Cell:
    """A count, or the mark of a suppressed one."""
    return HIDDEN if count is None else count_cell(count)


def hidden_note(analysis: Analysis) -> str:
    """Explains the mark."""
    return (
        f"* Suppressed by rule cell-size: it describes, or would reveal, fewer than {analysis.k} rows in total "
        "or at an identifiable site. Use a larger cohort or fewer groups."
    )


def merged_note(analysis: Analysis, what: str) -> str:
    """Says that `what`, a plural, were merged."""
    return f"{what} were merged by rule cell-size, so that each has at least {analysis.k} rows."


def collapse(counts: list[list[int | None]], column_totals: list[int]) -> list[list[int]]:
    """The table in which the rows with hidden cells are one row. It follows from the printed numbers."""
    shown = [[count for count in row if count is not None] for row in counts if None not in row]
    if len(shown) == len(counts):
        return shown
    return [*shown, [total - sum(row[at] for row in shown) for at, total in enumerate(column_totals)]]
