"""What the reports of Table 1, crosstabs and histograms share: hidden cells, and the notes on suppression."""

from typing import Final

from node.analytics.reports.inputs import Analysis
from node.analytics.reports.numbers import count_cell
from node.analytics.reports.report import Cell

HIDDEN: Final = Cell(None, "*")
EXACT_STUDY_REMEDY: Final = (
    "An exact study neither trims nor merges. If the data owners agree, run: lepton study amend --disclosure exact"
)


def count_or_hidden(count: int | None) -> Cell:
    """A count, or the mark of a suppressed one."""
    return HIDDEN if count is None else count_cell(count)


def suppressed_note(analysis: Analysis) -> str:
    """Explains the mark in a guarded study."""
    return (
        f"* Suppressed by rule cell-size: it describes, or would reveal, fewer than {analysis.k} rows in total "
        "or at an identifiable site. Use a larger cohort or fewer groups."
    )


def hidden_note(analysis: Analysis) -> str:
    """Explains the mark in an exact study."""
    return f"* Hidden, because it is below {analysis.k} or would reveal such a count."


def merged_note(analysis: Analysis, what: str, *, has_tests: bool = False) -> str:
    """Says that `what`, a plural, were merged."""
    note = f"{what} were merged by rule cell-size, so that each has at least {analysis.k} rows."
    if has_tests:
        note += " The tests use the merged levels."
    return with_remedy(note, analysis)


def with_remedy(warning: str, analysis: Analysis) -> str:
    """A warning about trimmed rows or merged cells, followed by the way to avoid them."""
    if analysis.page_format >= 4 and analysis.is_guarded:
        return f"{warning} {EXACT_STUDY_REMEDY}"
    return warning


def collapse(counts: list[list[int | None]], column_totals: list[int]) -> list[list[int]]:
    """The table in which the rows with hidden cells are one row. It follows from the printed numbers."""
    shown = [[count for count in row if count is not None] for row in counts if None not in row]
    if len(shown) == len(counts):
        return shown
    rest = [total - sum(row[at] for row in shown) for at, total in enumerate(column_totals)]
    return [*shown, rest]
