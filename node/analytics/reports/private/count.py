"""The report of a private count."""

from node.analytics.reports.inputs import Analysis, Result
from node.analytics.reports.numbers import Z_95, count_cell, text_cell
from node.analytics.reports.private.estimates import units, whole
from node.analytics.reports.report import Report, Table


def report(result: Result, analysis: Analysis) -> Report:
    """The noisy count, with an interval for the true one."""
    count = result["count"]
    sd = result["noise_sd"]
    rows = whole(count)
    low = whole(count - Z_95 * sd)
    high = whole(max(count, 0) + Z_95 * sd)
    header = ("cohort", units(analysis), "95% CI low", "95% CI high")
    table = Table("Count", header, ((text_cell(result["cohort"]), *map(count_cell, (rows, low, high))),))
    facts = (("Noise", "the interval is all noise: it is for the true count in these data"),)
    warnings = () if low else ("Noise swamps this count, which may be 0. Use a larger --spend.",)
    json = {"rows": rows, "ci_low": low, "ci_high": high, "std_error": sd, "noise_std_error": sd, "noise_share": 1.0}
    return Report("Count", (table,), facts, warnings, json=json)
