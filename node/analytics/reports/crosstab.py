"""The report of a contingency table, with Pearson's chi-square test and Fisher's exact test as R computes them."""

import math
from collections.abc import Iterator
from typing import Any, Final

import numpy as np
from scipy import special

from node.analytics.reports.descriptive import collapse, count_or_hidden, hidden_note, merged_note, suppressed_note
from node.analytics.reports.inputs import Analysis, Result
from node.analytics.reports.numbers import count_cell, number, p_text, text_cell
from node.analytics.reports.report import Fact, Report, Table

EXPECTED_MIN: Final = 5
_FISHER_TERMS_MAX: Final = 2_000_000
_FISHER_TIE: Final = 1e-7
"""As in R, a table counts as equally likely within this relative error."""


def report(result: Result, analysis: Analysis) -> Report:
    """The counts with their totals, and the tests of independence."""
    if "chi_square" in result:
        tests, warnings = _owners_tests(result, analysis)
        table = _table(result, total=result["rows"])
    else:
        tests, warnings = _tests_of_shown_counts(result, analysis)
        table = _table(result, total=sum(result["row_totals"]))
    if tests["chi_square"] is None:
        warnings.append("There is no test: it needs at least two rows and two columns.")
    elif tests["chi_square"]["expected_min"] < EXPECTED_MIN:
        advice = "Use Fisher's test." if tests["fisher"] else "Combine levels."
        warnings.append(f"An expected count is below {EXPECTED_MIN}, so chi-square may be inaccurate. {advice}")
    return Report(f"Crosstab of {table.title}", (table,), tuple(_facts(tests)), tuple(warnings), json=result | tests)


def chi_square_test(table: list[list[int]]) -> dict[str, Any] | None:
    """R's `chisq.test`, which applies Yates' continuity correction to a 2 x 2 table."""
    observed = np.array(table, np.float64)
    if min(observed.shape) < 2 or not (observed.sum(axis=0).all() and observed.sum(axis=1).all()):
        return None
    height, width = observed.shape
    expected = np.outer(observed.sum(axis=1), observed.sum(axis=0)) / observed.sum()
    deviations = np.abs(observed - expected)
    yates = height == width == 2
    if yates:
        deviations -= min(0.5, deviations.min())
    statistic = math.fsum((deviations * deviations / expected).ravel())
    df = (height - 1) * (width - 1)
    p = float(special.chdtrc(df, statistic))
    return {"statistic": statistic, "df": df, "p": p, "yates": yates, "expected_min": float(expected.min())}


def fisher_test(table: list[list[int]]) -> dict[str, float] | None:
    """R's two-sided `fisher.test` for a 2 x 2 table: the probability of all tables that are at most as likely."""
    if np.shape(table) != (2, 2):
        return None
    (a, b), (c, d) = table
    mode = (a + b + 1) * (a + c + 1) // (a + b + c + d + 2)
    # Beyond 40 standard deviations, the hypergeometric probabilities underflow.
    reach = 200 + 40 * math.isqrt(min(a + b, c + d, a + c, b + d))
    low = max(0, a - d, mode - reach)
    high = min(a + b, a + c, mode + reach)
    if high - low > _FISHER_TERMS_MAX:
        return None
    if not low <= a <= high:
        return {"p": 0.0}
    x = np.arange(low, high, dtype=np.float64)
    ratios = (a + b - x) * (a + c - x) / ((x + 1) * (d - a + x + 1))  # P(x + 1) / P(x)
    logs = np.append(0.0, np.log(ratios).cumsum())
    weights = np.exp(logs - logs.max())
    is_as_extreme = logs <= logs[a - low] + _FISHER_TIE
    return {"p": min(1.0, float(weights[is_as_extreme].sum() / weights.sum()))}


def _owners_tests(result: Result, analysis: Analysis) -> tuple[Result, list[str]]:
    """The tests and warnings of an exact study that hides cells. Its owners computed the statistics."""
    chi_square = result["chi_square"]
    if chi_square is not None:
        chi_square = chi_square | {"p": float(special.chdtrc(chi_square["df"], chi_square["statistic"]))}
    tests = {"chi_square": chi_square, "fisher": result["fisher"], "tests_merge_suppressed": False}
    return tests, [f"{hidden_note(analysis)} The tests use every count."]


def _tests_of_shown_counts(result: Result, analysis: Analysis) -> tuple[Result, list[str]]:
    """The tests and warnings of any other table. They follow from the printed numbers, so they reveal no hidden one."""
    counts = result["counts"]
    collapsed = "rows"
    tested = collapse(counts, result["column_totals"])
    if len(tested) < 2:
        collapsed = "columns"
        transposed = [list(column) for column in zip(*counts, strict=True)]
        tested = collapse(transposed, result["row_totals"])
    chi_square = chi_square_test(tested)
    is_hidden = any(None in row for row in counts)
    warnings = [merged_note(analysis, "Levels joined by +")] if result["merged"] else []
    if is_hidden:
        warnings.append(suppressed_note(analysis))
    if is_hidden and chi_square is not None:
        warnings.append(f"The tests treat the {collapsed} with suppressed cells as one.")
    return {"chi_square": chi_square, "fisher": fisher_test(tested), "tests_merge_suppressed": is_hidden}, warnings


def _table(result: Result, total: int) -> Table:
    rows = [
        (text_cell(level), *map(count_or_hidden, counts), count_or_hidden(row_total))
        for level, counts, row_total in zip(result["row_levels"], result["counts"], result["row_totals"], strict=True)
    ]
    rows.append((text_cell("Total"), *map(count_or_hidden, result["column_totals"]), count_cell(total)))
    header = (result["row"], *(f"{result['column']} = {level}" for level in result["column_levels"]), "Total")
    return Table(f"{result['row']} by {result['column']}", header, tuple(rows))


def _facts(tests: Result) -> Iterator[Fact]:
    if chi_square := tests["chi_square"]:
        correction = "with Yates' correction" if chi_square["yates"] else "no continuity correction"
        statistic = f"{number(chi_square['statistic'])} on {chi_square['df']} df"
        yield "Chi-square", f"{statistic}, {p_text(chi_square['p'])} ({correction})"
    if fisher := tests["fisher"]:
        yield "Fisher's exact test", f"{p_text(fisher['p'])} (two-sided)"
