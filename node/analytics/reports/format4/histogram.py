"""The report of a histogram."""

from dataclasses import replace

from node.analytics.reports.format1 import histogram
from node.analytics.reports.format1.descriptive import count_or_hidden
from node.analytics.reports.format1.render.histograms import OPEN_NOTE
from node.analytics.reports.format1.report import Report
from node.analytics.reports.format4.inputs import Analysis, Result
from node.analytics.reports.format4.render.svg import HIDDEN


def report(result: Result, analysis: Analysis) -> Report:
    """The rows in each bin and group. An exact study may hide some."""
    groups, label = result["groups"], analysis.plan.label
    drawn = [group | {"counts": [HIDDEN if count is None else count for count in group["counts"]]} for group in groups]
    names = {"column": label(result["column"]), "by": result["by"] and label(result["by"])}
    earlier = histogram.report(result | names | {"groups": drawn}, analysis)
    earlier = replace(earlier, facts=(("Figure", OPEN_NOTE),), json=dict(result))
    if not any(None in group["counts"] for group in groups):
        return earlier
    (table,) = earlier.tables
    lines = zip(table.rows, *(group["counts"] for group in groups), strict=True)
    rows = tuple((row[0], *map(count_or_hidden, counts)) for row, *counts in lines)
    warning = f"* Hidden, because it is below {analysis.k} or would reveal such a count. The figure has * there too."
    return replace(earlier, tables=(replace(table, rows=rows),), warnings=(warning,))
