"""The report of a histogram."""

from itertools import pairwise

from node.analytics.reports.format1.descriptive import merged_note
from node.analytics.reports.format1.inputs import Analysis, Result
from node.analytics.reports.format1.numbers import count_cell, plain, text_cell
from node.analytics.reports.format1.report import Bars, Histograms, Report, Table


def report(result: Result, analysis: Analysis) -> Report:
    """The rows in each bin and group."""
    column, by, edges = result["column"], result["by"], (None, *result["cuts"], None)
    groups = tuple(
        Bars("rows" if by is None else f"{by} = {group['name']}", edges, tuple(group["counts"]))
        for group in result["groups"]
    )
    rows = tuple(
        (text_cell(_bin(low, high)), *map(count_cell, counts))
        for (low, high), *counts in zip(pairwise(edges), *(group.counts for group in groups), strict=True)
    )
    title = f"Histogram of {column}" + ("" if by is None else f" by {by}")
    table = Table(title, (column, *(group.label for group in groups)), rows)
    warnings = [merged_note(analysis, "Bins" if by is None else "Bins or groups")] if result["merged"] else []
    if not result["cuts"]:
        warnings.append("Only one bin is left. Omit --by, use a larger cohort, or run: lepton study amend --cuts")
    return Report(title, (table,), warnings=tuple(warnings), figure=Histograms(column, groups), json=dict(result))


def _bin(low: float | None, high: float | None) -> str:
    if low is None:
        return "all" if high is None else f"below {plain(high)}"
    return f"{plain(low)} or more" if high is None else f"[{plain(low)}, {plain(high)})"
