"""What the reports of GLMs and Cox models share: Wald inference, the table of coefficients, and the forest plot."""

import math
from dataclasses import dataclass
from typing import Any, Final

from scipy import special

from node.analytics.reports.format1.inputs import Cox, Glm, Plan, Result, quote
from node.analytics.reports.format1.levels import declared_levels, event_code, is_factor, level_labels
from node.analytics.reports.format1.numbers import estimate_cells, number_cell, p_cell, text_cell
from node.analytics.reports.format1.report import Estimate, Forest, Report, Table

_UPPER_QUANTILE: Final = 0.975
_INTERCEPT: Final = "(Intercept)"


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


def model_report(
    result: Result,
    query: Glm | Cox,
    plan: Plan,
    style: Style,
    facts: list[tuple[str, str]],
    json: dict[str, Any],
    warnings: list[str],
) -> Report:
    """A report with a model's coefficients, followed by its own facts, JSON keys and warnings."""
    terms = [_infer(term, style) for term in result["terms"]]
    references = {str(label): str(level) for label, level in result["references"]}
    converged, diverging = bool(result["converged"]), list(map(str, result["diverging"]))
    if not converged:
        warnings = [
            f"The fit did not converge, so there are no estimates. These tend to infinity: {', '.join(diverging)}. "
            f"{style.divergence} Remove the term, or use a column with fewer levels."
        ]
    elif aliased := [term["name"] for term in terms if term["estimate"] is None]:
        warnings = [
            f"Not estimable (NA), being constant or determined by earlier terms: {', '.join(aliased)}.",
            *warnings,
        ]
    levels = "; ".join(f"{label}: {level}" for label, level in references.items())
    return Report(
        title=f"{style.title}: {query.formula}",
        tables=_tables(terms, style),
        facts=(*([("Reference levels", levels)] if levels else []), *facts),
        warnings=(*warnings, *_coded_columns(query, plan)),
        figure=_forest(result, terms, references, style),
        json={"formula": query.formula, "terms": terms, "references": references}
        | {"converged": converged, "diverging": diverging, "iterations": int(result["iterations"])}
        | json,
    )


def describe_event(plan: Plan, query: Glm | Cox) -> str:
    """Which level of an outcome is modelled, such as `disease = 1`."""
    return f"{query.outcome} = {level_labels(declared_levels(plan, query.outcome))[event_code(plan, query)]}"


def finite(value: float | None) -> float | None:
    """The value as JSON can hold it."""
    return float(value) if value is not None and math.isfinite(value) else None


def _infer(term: Result, style: Style) -> dict[str, Any]:
    estimate, error = finite(term["estimate"]), finite(term["std_error"])
    low = high = statistic = p = None
    if estimate is not None and error is not None and error > 0:
        statistic = estimate / error
        if style.df is None:
            quantile, p = special.ndtri(_UPPER_QUANTILE), 2 * special.ndtr(-abs(statistic))
        else:
            quantile, p = special.stdtrit(style.df, _UPPER_QUANTILE), 2 * special.stdtr(style.df, -abs(statistic))
        low, high = estimate - float(quantile) * error, estimate + float(quantile) * error
    values = {"estimate": estimate, "std_error": error, "ci_low": low, "ci_high": high, "statistic": statistic, "p": p}
    if style.ratio:
        values |= {"ratio": _exp(estimate), "ratio_ci_low": _exp(low), "ratio_ci_high": _exp(high)}
    return {"name": str(term["name"])} | {key: finite(value) for key, value in values.items()}


def _exp(value: float | None) -> float | None:
    return math.exp(value) if value is not None and value < 700 else None


def _effect(term: dict[str, Any], style: Style) -> tuple[Any, Any, Any]:
    if style.ratio:
        return term["ratio"], term["ratio_ci_low"], term["ratio_ci_high"]
    return term["estimate"], term["ci_low"], term["ci_high"]


def _tables(terms: list[dict[str, Any]], style: Style) -> tuple[Table, ...]:
    header = ("Term", "Estimate", "SE", *([style.ratio] if style.ratio else []), "95% CI low", "95% CI high", "p")
    rows = []
    for term in terms:
        effect, low, high = estimate_cells(*_effect(term, style))
        error = number_cell(term["std_error"])
        middle = (number_cell(term["estimate"]), error, effect) if style.ratio else (effect, error)
        rows.append((text_cell(term["name"]), *middle, low, high, p_cell(term["p"])))
    return (Table("Coefficients", header, tuple(rows)),)


def _forest(result: Result, terms: list[dict[str, Any]], references: dict[str, str], style: Style) -> Forest | None:
    estimates = []
    names, pending = {term["name"] for term in terms}, dict(references)
    for term, source in zip(terms, result["terms"], strict=True):
        value, low, high = _effect(term, style)
        if value is None or source["term"] == _INTERCEPT:
            continue
        if (level := pending.pop(source["term"], None)) is not None and source["term"] + level not in names:
            estimates.append(Estimate(f"{source['term']}: {level}", float(bool(style.ratio)), None, None))
        if low is not None and high is not None:
            own_level = term["name"].removeprefix(source["term"]) if source["term"] in references else ""
            label = f"{source['term']}: {own_level}" if own_level else term["name"]
            estimates.append(Estimate(label, value, low, high))
    return Forest(style.ratio or "Estimate", bool(style.ratio), tuple(estimates)) if estimates else None


def _coded_columns(query: Glm | Cox, plan: Plan) -> list[str]:
    return [
        f"{variable.column} has numbers as levels, so it is fitted as a linear trend, as in R. "
        f"To compare its levels, write factor({quote(variable.column)})."
        for variable in query.variables
        if variable.transform == "none"
        and len(declared_levels(plan, variable.column)) > 2
        and not is_factor(plan, variable)
    ]
