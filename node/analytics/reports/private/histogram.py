"""The report of a private histogram."""

from itertools import pairwise

import numpy as np

from node.analytics.reports.histogram import bin_label
from node.analytics.reports.inputs import Analysis, Result
from node.analytics.reports.numbers import text_cell
from node.analytics.reports.private import estimates
from node.analytics.reports.private.noise import noise_fact, noise_warnings
from node.analytics.reports.render.histograms import OPEN_NOTE
from node.analytics.reports.report import Bars, Histograms, Report, Table


def report(result: Result, analysis: Analysis) -> Report:
    """The noisy count in each bin and group, and its percentage of the group."""
    column = analysis.plan.label(result["column"])
    by = result["by"] and analysis.plan.label(result["by"])
    edges = (None, *result["cuts"], None)
    sd = result["noise_sd"]
    counts = result["counts"]
    labels = [estimates.units(analysis) if by is None else f"{by} = {name}" for name in result["groups"]]
    shares = [estimates.proportions(np.array(own, np.float64), sd * sd * np.eye(len(own))) for own in counts]
    bars = tuple(
        Bars(label, edges, tuple(map(estimates.whole, own))) for label, own in zip(labels, counts, strict=True)
    )
    header = [column]
    columns = [[text_cell(bin_label(*limits)) for limits in pairwise(edges)]]
    for label, own, parts in zip(labels, counts, shares, strict=True):
        header += [label, "% (95% CI)" if by is None else f"% of {label} (95% CI)"]
        columns += [[estimates.noisy_count_cell(count, sd) for count in own], [each.percent_cell() for each in parts]]
    title = f"Histogram of {column}" + ("" if by is None else f" by {by}")
    table = Table(title, tuple(header), tuple(zip(*columns, strict=True)))

    every = [each for own in shares for each in own]
    facts = (
        *estimates.count_facts(analysis),
        noise_fact(each.noise_share for each in every),
        ("Figure", f"Bars include noise, so one below {estimates.margin(2 * sd):,} may be empty. {OPEN_NOTE}"),
    )
    warnings = list(noise_warnings(each.noise_share for each in every))
    if any(each.value is None for each in every):
        warnings.append(estimates.TOO_NOISY_NOTE)
    groups = [
        {
            "name": name or "all",
            "counts": list(bar.counts),
            "noisy_counts": own,
            "proportions": [x.json() for x in parts],
        }
        for name, bar, own, parts in zip(result["groups"], bars, counts, shares, strict=True)
    ]
    json = {key: result[key] for key in ("column", "by", "cuts")} | {"groups": groups, "noise_std_error": sd}
    return Report(title, (table,), facts, tuple(warnings), Histograms(column, bars), json)
