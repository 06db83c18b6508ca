"""The report of a proportional odds model. As in `MASS::polr`, the thresholds follow the coefficients."""

from dataclasses import replace
from typing import Final

from node.analytics.reports.inputs import Analysis, Result
from node.analytics.reports.numbers import finite, fixed, number
from node.analytics.reports.regression.coefficients import Style, coefficient_table, reference_facts
from node.analytics.reports.regression.model import describe_errors, model_report, rank
from node.analytics.reports.report import Forest, Report
from node.analytics.spec.level_texts import level_numbers
from node.analytics.spec.names import quote
from node.analytics.spec.ordinal import Ordinal

_STYLE: Final = Style("Proportional odds regression", "Odds ratio", "Some values predict the outcome (separation).")


def report(result: Result, analysis: Analysis) -> Report:
    """An odds ratio above 1 means higher levels."""
    query = analysis.query
    assert isinstance(query, Ordinal)
    levels = list(map(str, result["levels"]))
    count = len(levels) - 1
    deviance = finite(result["deviance"])
    fit: Result = {
        "levels": levels,
        "rank": rank(result),
        "deviance": deviance,
        "null_deviance": finite(result["null_deviance"]),
        "log_likelihood": None if deviance is None else -deviance / 2,
        "aic": None if deviance is None else deviance + 2 * rank(result),
    }
    facts = [*reference_facts(result), ("Outcome", " < ".join(levels))]
    if deviance is not None:
        errors = f"{describe_errors(result, query, analysis.k)}; Wald intervals"
        facts += [("Standard errors", errors), ("Deviance", number(deviance, 5)), ("AIC", fixed(fit["aic"], 1))]
    warnings = []
    if not query.response.is_computed and not level_numbers(levels) and levels == sorted(levels, key=str.casefold):
        warnings.append(
            "The outcome's levels are in alphabetical order. If that is not their order, write the outcome as "
            f'factor({quote(query.outcome)}, levels = c("lowest", ..., "highest")).'
        )
    model = model_report(_thresholds_last(result, count), analysis, _STYLE, facts, fit, design_warnings=warnings)
    coefficients = model.json["terms"][:-count]
    thresholds = [
        term | dict.fromkeys(("ratio", "ratio_ci_low", "ratio_ci_high")) for term in model.json["terms"][-count:]
    ]
    _, *others = model.tables
    tables = (
        coefficient_table("Coefficients", "Term", coefficients, _STYLE),
        coefficient_table("Thresholds", "Levels", thresholds, replace(_STYLE, ratio=None)),
        *others,
    )
    figure = None
    if isinstance(model.figure, Forest) and coefficients:
        names = {term["name"] for term in thresholds}
        figure = replace(model.figure, estimates=tuple(row for row in model.figure.estimates if row.label not in names))
    return replace(model, tables=tables, figure=figure, json=model.json | {"terms": coefficients + thresholds})


def _thresholds_last(result: Result, count: int) -> Result:
    def rotated(items: list[object]) -> list[object]:
        return [*items[count:], *items[:count]]

    ordered = result | {"terms": rotated(result["terms"])}
    if "vcov" in result:
        ordered["vcov"] = rotated([rotated(row) for row in result["vcov"]])
    return ordered
