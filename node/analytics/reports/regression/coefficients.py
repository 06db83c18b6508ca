"""Wald inference for a model's coefficients, with their table, their covariance matrix and their forest plot."""

import math
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import Final

from scipy import special

from node.analytics.reports.inputs import Result
from node.analytics.reports.numbers import estimate_cells, finite, number_cell, p_cell, text_cell
from node.analytics.reports.report import Estimate, Fact, Forest, Report, Table

INTERCEPT: Final = "(Intercept)"
_UPPER_QUANTILE: Final = 0.975
_EXPONENT_MAX: Final = 700
"""`math.exp` overflows a little above this."""


@dataclass(frozen=True, slots=True)
class Style:
    """How a model's coefficients are presented."""

    title: str
    ratio: str | None
    """The name of an exponentiated coefficient, if it has a meaning."""
    divergence: str
    """Why coefficients of this model can be infinite."""
    df: int | None = None
    """The degrees of freedom of t statistics, or None for z statistics."""
    has_f_tests: bool = False
    """Whether terms have F tests with `df`, instead of chi-square tests."""


def infer(term: Result, style: Style) -> Result:
    """A coefficient with its Wald test and 95% interval, as in R's `confint.default`, or `confint.lm` with `df`."""
    estimate = finite(term["estimate"])
    error = finite(term["std_error"])
    low = high = statistic = p = None
    if estimate is not None and error is not None and error > 0:
        statistic = estimate / error
        df = term.get("df", style.df)  # A pooled coefficient has its own.
        if df is None:
            quantile = special.ndtri(_UPPER_QUANTILE)
            p = 2 * special.ndtr(-abs(statistic))
        else:
            quantile = special.stdtrit(df, _UPPER_QUANTILE)
            p = 2 * special.stdtr(df, -abs(statistic))
        margin = float(quantile) * error
        low = estimate - margin
        high = estimate + margin
    values = {"estimate": estimate, "std_error": error, "ci_low": low, "ci_high": high, "statistic": statistic, "p": p}
    if style.ratio:
        values |= {"ratio": _exp(estimate), "ratio_ci_low": _exp(low), "ratio_ci_high": _exp(high)}
    return {"name": str(term["name"])} | {key: finite(value) for key, value in values.items()}


def effect_of(term: Result, style: Style) -> tuple[float | None, float | None, float | None]:
    """An inferred coefficient and its limits, on the scale on which they are shown."""
    if style.ratio:
        return term["ratio"], term["ratio_ci_low"], term["ratio_ci_high"]
    return term["estimate"], term["ci_low"], term["ci_high"]


def reference_levels(result: Result) -> dict[str, str]:
    """Each factor's reference level."""
    return {str(label): str(level) for label, level in result["references"]}


def reference_facts(result: Result) -> list[Fact]:
    """The fact that lists the reference levels, if the model has factors."""
    levels = "; ".join(f"{label}: {level}" for label, level in reference_levels(result).items())
    return [("Reference levels", levels)] if levels else []


def coefficient_table(title: str, heading: str, terms: Sequence[Result], style: Style) -> Table:
    """A row for each inferred coefficient or contrast."""
    rows = []
    for term in terms:
        effect, low, high = estimate_cells(*effect_of(term, style))
        error = number_cell(term["std_error"])
        estimates = (number_cell(term["estimate"]), error, effect) if style.ratio else (effect, error)
        rows.append((text_cell(term["name"]), *estimates, low, high, p_cell(term["p"])))
    headings = ("Estimate", "SE", style.ratio) if style.ratio else ("Estimate", "SE")
    return Table(title, (heading, *headings, "95% CI low", "95% CI high", "p"), tuple(rows))


def forest_plot(result: Result, terms: Sequence[Result], style: Style, infinite: Collection[str] = ()) -> Forest | None:
    """The inferred coefficients, with each factor's reference before its levels. Those in `infinite` say NA."""
    references = reference_levels(result)
    pending = dict(references)
    names = {term["name"] for term in terms}
    no_effect = 1.0 if style.ratio else 0.0
    rows = []
    for term, source in zip(terms, result["terms"], strict=True):
        name = term["name"]
        factor = source["term"]
        value, low, high = (math.nan, None, None) if name in infinite else effect_of(term, style)
        if value is None or factor == INTERCEPT:
            continue
        reference = pending.pop(factor, None)
        # Without an intercept, the reference level has a coefficient of its own.
        if reference is not None and factor + reference not in names:
            rows.append(Estimate(f"{factor}: {reference}", no_effect, None, None))
        if name in infinite or (low is not None and high is not None):
            level = name.removeprefix(factor) if factor in references else ""
            rows.append(Estimate(f"{factor}: {level}" if level else name, value, low, high))
    return Forest(style.ratio or "Estimate", bool(style.ratio), tuple(rows)) if rows else None


def with_covariance(report: Report, result: Result) -> Report:
    """Add the coefficients' covariance matrix to a model's report."""
    names = [term["name"] for term in report.json["terms"]]
    matrix = [[finite(value) for _, value in zip(names, row, strict=True)] for row in result["vcov"]]
    rows = tuple((text_cell(name), *map(number_cell, row)) for name, row in zip(names, matrix, strict=True))
    table = Table("Covariance", ("Term", *names), rows, is_data=True)
    return report.extended(tables=[table], json={"vcov": {"terms": names, "matrix": matrix}})


def _exp(value: float | None) -> float | None:
    return math.exp(value) if value is not None and value < _EXPONENT_MAX else None
