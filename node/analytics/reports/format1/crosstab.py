"""The report of a contingency table, with Pearson's chi-square test and Fisher's exact test as R computes them."""

import math
from typing import Any, Final

import numpy as np
from scipy.special import chdtrc

from node.analytics.reports.format1.descriptive import collapse, count_or_hidden, hidden_note, merged_note
from node.analytics.reports.format1.inputs import Analysis, Result
from node.analytics.reports.format1.numbers import count_cell, number, p_value, text_cell
from node.analytics.reports.format1.report import Report, Table

EXPECTED_MIN: Final = 5
_FISHER_TERMS_MAX: Final = 2_000_000
_FISHER_TIE: Final = 1e-7
"""As in R, a table counts as equally likely within this relative error."""


def report(result: Result, analysis: Analysis) -> Report:
    """The counts with their totals, and the tests of independence."""
    counts, row_totals, column_totals = result["counts"], result["row_totals"], result["column_totals"]
    rows = [
        (text_cell(level), *map(count_or_hidden, row), count_cell(total))
        for level, row, total in zip(result["row_levels"], counts, row_totals, strict=True)
    ]
    rows.append((text_cell("Total"), *map(count_cell, column_totals), count_cell(sum(row_totals))))
    title = f"{result['row']} by {result['column']}"
    header = (result["row"], *(f"{result['column']} = {level}" for level in result["column_levels"]), "Total")

    warnings = [merged_note(analysis, "Levels joined by +")] if result["merged"] else []
    tested, merged = collapse(counts, column_totals), "rows"
    if len(tested) < 2:
        tested, merged = collapse([list(column) for column in zip(*counts, strict=True)], row_totals), "columns"
    chi_square, fisher = chi_square_test(tested), fisher_test(tested)
    if is_hidden := any(None in row for row in counts):
        warnings.append(hidden_note(analysis))
    if chi_square is None:
        warnings.append("There is no test: it needs at least two rows and two columns.")
    else:
        if is_hidden:
            warnings.append(f"The tests treat the {merged} with suppressed cells as one.")
        if chi_square["expected_min"] < EXPECTED_MIN:
            advice = "Use Fisher's test." if fisher else "Combine levels."
            warnings.append(f"An expected count is below {EXPECTED_MIN}, so chi-square may be inaccurate. {advice}")
    json = {**result, "chi_square": chi_square, "fisher": fisher, "tests_merge_suppressed": is_hidden}
    table = Table(title, header, tuple(rows))
    return Report(f"Crosstab of {title}", (table,), _facts(chi_square, fisher), tuple(warnings), json=json)


def chi_square_test(table: list[list[int]]) -> dict[str, Any] | None:
    """R's `chisq.test`, which applies Yates' continuity correction to a 2 x 2 table."""
    observed = np.array(table, np.float64)
    if min(observed.shape) < 2 or not (observed.sum(axis=0).all() and observed.sum(axis=1).all()):
        return None
    expected = np.outer(observed.sum(axis=1), observed.sum(axis=0)) / observed.sum()
    deviations, yates = np.abs(observed - expected), observed.shape == (2, 2)
    if yates:
        deviations -= min(0.5, deviations.min())
    statistic = math.fsum((deviations * deviations / expected).ravel())
    df = (observed.shape[0] - 1) * (observed.shape[1] - 1)
    p = float(chdtrc(df, statistic))
    return {"statistic": statistic, "df": df, "p": p, "yates": yates, "expected_min": float(expected.min())}


def fisher_test(table: list[list[int]]) -> dict[str, float] | None:
    """R's two-sided `fisher.test` for a 2 x 2 table: the probability of all tables that are at most as likely."""
    if np.shape(table) != (2, 2):
        return None
    (a, b), (c, d) = table
    mode = (a + b + 1) * (a + c + 1) // (a + b + c + d + 2)
    # Beyond 40 standard deviations, the hypergeometric probabilities underflow.
    reach = 200 + 40 * math.isqrt(min(a + b, c + d, a + c, b + d))
    low, high = max(0, a - d, mode - reach), min(a + b, a + c, mode + reach)
    if high - low > _FISHER_TERMS_MAX:
        return None
    if not low <= a <= high:
        return {"p": 0.0}
    x = np.arange(low, high, dtype=np.float64)
    logs = np.append(0.0, np.log((a + b - x) * (a + c - x) / ((x + 1) * (d - a + x + 1))).cumsum())
    weights = np.exp(logs - logs.max())
    return {"p": min(1.0, float(weights[logs <= logs[a - low] + _FISHER_TIE].sum() / weights.sum()))}


def _facts(chi_square: dict[str, Any] | None, fisher: dict[str, float] | None) -> tuple[tuple[str, str], ...]:
    facts = []
    if chi_square:
        correction = "with Yates' correction" if chi_square["yates"] else "no continuity correction"
        statistic = f"{number(chi_square['statistic'])} on {chi_square['df']} df"
        facts.append(("Chi-square", f"{statistic}, {_p(chi_square['p'])} ({correction})"))
    if fisher:
        facts.append(("Fisher's exact test", f"{_p(fisher['p'])} (two-sided)"))
    return tuple(facts)


def _p(p: float) -> str:
    text = p_value(p)
    return f"p < {text[1:]}" if text.startswith("<") else f"p = {text}"
