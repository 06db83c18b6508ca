"""The tests of a model's terms, each given all the others: Wald's, and the likelihood-ratio test of R's `drop1`."""

from scipy import special

from node.analytics.reports.inputs import Result
from node.analytics.reports.numbers import BLANK, count_cell, finite, number_cell, p_cell, text_cell
from node.analytics.reports.report import Cell, Report, Table


def with_term_tests(report: Report, result: Result, df_residual: int | None, *, is_robust: bool) -> Report:
    """Add the tests to a model's report. With `df_residual`, they are F tests."""
    tests = [_term_tests(term, df_residual) for term in result["anova"]]
    statistic = "chi-square" if df_residual is None else "F"
    header = ["Term", "df", f"Wald {statistic}", "Wald p"]
    note = "each term given all the others"
    if is_robust:
        rows = [wald_cells(test) for test in tests]
        note += "; likelihood-ratio tests do not hold with robust errors"
    else:
        header += ["LR df", f"LR {statistic}", "LR p"]
        rows = [wald_cells(test) + _likelihood_ratio_cells(test) for test in tests]
    if not is_robust and any(test["lr_df"] is None for test in tests):
        note += "; a term within an interaction has only a Wald test, where the other variables are 0 or the reference"
    return report.extended(
        tables=[Table("Tests of terms", tuple(header), tuple(rows))],
        facts=[("Tests of terms", note)],
        json={"anova": tests, "anova_statistic": "chisq" if df_residual is None else "F"},
    )


def wald_cells(test: Result) -> tuple[Cell, ...]:
    """A term's name and its Wald test."""
    return text_cell(test["term"]), count_cell(test["df"]), number_cell(test["wald"]), p_cell(test["wald_p"])


def _likelihood_ratio_cells(test: Result) -> tuple[Cell, ...]:
    if test["lr_df"] is None:
        return BLANK, BLANK, BLANK
    return count_cell(test["lr_df"]), number_cell(test["lr"]), p_cell(test["lr_p"])


def _term_tests(term: Result, df_residual: int | None) -> Result:
    wald, wald_p = _test(finite(term["wald"]), term["df"], df_residual)
    lr, lr_p = _test(finite(term["lr"]), term["lr_df"], df_residual)
    return {
        "term": str(term["term"]),
        "df": int(term["df"]),
        "wald": wald,
        "wald_p": wald_p,
        "lr_df": None if term["lr_df"] is None else int(term["lr_df"]),
        "lr": lr,
        "lr_p": lr_p,
    }


def _test(chi_square: float | None, df: int | None, df_residual: int | None) -> tuple[float | None, float | None]:
    """The statistic and its p-value."""
    if chi_square is None or not df:
        return chi_square, None
    if df_residual is None:
        return chi_square, finite(special.chdtrc(df, chi_square))
    statistic = chi_square / df
    return statistic, finite(special.fdtrc(df, df_residual, statistic))
