"""The report of a histogram."""

from collections.abc import Iterator
from itertools import pairwise

from node.analytics.reports.descriptive import count_or_hidden, hidden_note, merged_note
from node.analytics.reports.inputs import Analysis, Result
from node.analytics.reports.numbers import plain, text_cell
from node.analytics.reports.render.histograms import OPEN_NOTE
from node.analytics.reports.report import HIDDEN_COUNT, Bars, Histograms, Report, Table


def report(result: Result, analysis: Analysis) -> Report:
    """The rows in each bin and group. An exact study may hide some."""
    column = analysis.plan.label(result["column"])
    by = result["by"] and analysis.plan.label(result["by"])
    edges = (None, *result["cuts"], None)
    groups = result["groups"]
    bars = tuple(_bars(group, by, edges) for group in groups)
    rows = tuple(
        (text_cell(bin_label(low, high)), *map(count_or_hidden, counts))
        for (low, high), *counts in zip(pairwise(edges), *(group["counts"] for group in groups), strict=True)
    )
    title = f"Histogram of {column}" if by is None else f"Histogram of {column} by {by}"
    table = Table(title, (column, *(each.label for each in bars)), rows)
    # Earlier formats draw this note in the figure.
    facts = (("Figure", OPEN_NOTE),) if analysis.page_format >= 4 else ()
    return Report(title, (table,), facts, tuple(_warnings(result, analysis)), Histograms(column, bars), dict(result))


def bin_label(low: float | None, high: float | None) -> str:
    """The name of a bin. An unbounded side is None."""
    if low is None:
        return "all" if high is None else f"below {plain(high)}"
    return f"{plain(low)} or more" if high is None else f"[{plain(low)}, {plain(high)})"


def _bars(group: Result, by: str | None, edges: tuple[float | None, ...]) -> Bars:
    label = "rows" if by is None else f"{by} = {group['name']}"
    return Bars(label, edges, tuple(HIDDEN_COUNT if count is None else count for count in group["counts"]))


def _warnings(result: Result, analysis: Analysis) -> Iterator[str]:
    if any(None in group["counts"] for group in result["groups"]):
        yield f"{hidden_note(analysis)} The figure has * there too."
        return
    if result["merged"]:
        yield merged_note(analysis, "Bins" if result["by"] is None else "Bins or groups")
    if not result["cuts"]:
        yield "Only one bin is left. Omit --by, use a larger cohort, or run: lepton study amend --cuts"
