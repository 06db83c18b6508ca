"""The balance of the covariates before and after inverse probability weighting."""

from collections.abc import Iterator, Sequence
from typing import Final

from node.analytics.reports.descriptive import HIDDEN
from node.analytics.reports.inputs import Analysis, Result
from node.analytics.reports.numbers import finite, fixed, number_cell, text_cell
from node.analytics.reports.regression.coefficients import INTERCEPT, Style, infer
from node.analytics.reports.regression.variables import describe_event
from node.analytics.reports.report import Cell, Report, Table
from node.analytics.spec.regression import Glm

_IMBALANCE: Final = 0.1
"""The usual threshold of a standardized mean difference (Austin 2009)."""
_MEANS: Final = ("mean_control", "mean_treated", "weighted_mean_control", "weighted_mean_treated")
_SMDS: Final = ("smd", "weighted_smd")
_HEADER: Final = ("Variable", "Control", "Treated", "SMD", "Weighted control", "Weighted treated", "Weighted SMD")


def with_balance(report: Report, result: Result, analysis: Analysis, propensity: Glm) -> Report:
    """Add the model of the treatment, and the balance that its weights achieve, to a model's report."""
    ipw = result["ipw"]
    groups = [
        {"group": str(group["group"]), "rows": group["rows"], "effective_rows": finite(group["effective_rows"])}
        for group in ipw["groups"]
    ]
    balance = [_record(covariate) for covariate in result["balance"]]
    facts = [
        ("Weights", f"inverse probability of treatment (average effect), from {propensity.formula}"),
        ("Treated", describe_event(analysis.plan, propensity)),
        ("Effective sample size", "; ".join(map(_describe_size, groups))),
    ]
    if any(covariate[key] is None for covariate in balance for key in _MEANS):
        facts.append((HIDDEN.text, f"hidden, because it would show a count below {analysis.k}"))
    labels = propensity.distribution.labels
    style = Style(labels.title, labels.ratio, labels.divergence)
    terms = [infer(term, style) for term in ipw["terms"]]
    return report.extended(
        tables=[Table("Balance", _HEADER, tuple(map(_row, balance)))],
        facts=facts,
        warnings=_warnings(ipw, balance),
        json={"balance": balance, "ipw": {"formula": propensity.formula, "terms": terms, "groups": groups}},
    )


def _record(covariate: Result) -> Result:
    level = None if covariate["level"] is None else str(covariate["level"])
    numbers = {key: finite(covariate[key]) for key in (*_MEANS, *_SMDS)}
    return {"variable": str(covariate["variable"]), "level": level, **numbers}


def _label(covariate: Result) -> str:
    name: str = covariate["variable"]
    return name if covariate["level"] is None else f"{name}: {covariate['level']}"


def _row(covariate: Result) -> tuple[Cell, ...]:
    means = (HIDDEN if covariate[key] is None else number_cell(covariate[key]) for key in _MEANS)
    control, treated, weighted_control, weighted_treated = means
    smd, weighted_smd = (Cell(covariate[key], fixed(covariate[key], 3)) for key in _SMDS)
    return text_cell(_label(covariate)), control, treated, smd, weighted_control, weighted_treated, weighted_smd


def _describe_size(group: Result) -> str:
    if group["rows"] is None:
        return f"{group['group']} {HIDDEN.text}"
    return f"{group['group']} {fixed(group['effective_rows'], 1)} of {group['rows']:,}"


def _warnings(ipw: Result, balance: Sequence[Result]) -> Iterator[str]:
    diverging = dict.fromkeys(str(term["term"]) for term in ipw["terms"] if term["name"] in ipw["diverging"])
    if causes := [term for term in diverging if term != INTERCEPT]:
        yield (
            f"Some rows could have had only one treatment, because of their {', '.join(causes)}, so the weights "
            "cannot balance them. Leave those rows out with --where, or merge levels."
        )
    if unbalanced := [_label(each) for each in balance if abs(each["weighted_smd"] or 0) > _IMBALANCE]:
        yield f"After weighting, the SMD is still above {_IMBALANCE} for {', '.join(unbalanced)}."
