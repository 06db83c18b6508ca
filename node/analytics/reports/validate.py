"""The report of a model's validation."""

import math
from typing import Final

from node.analytics.reports.inputs import Analysis, Result
from node.analytics.reports.numbers import BLANK, Z_95, count_cell, fixed, number, number_cell, text_cell
from node.analytics.reports.report import Cell, Curves, Report, Series, Table

FEW_ROWS: Final = 30
_HEADER: Final = ("metric", "estimate", "95% CI low", "95% CI high")


def report(result: Result, analysis: Analysis) -> Report:
    """A classifier's AUC, Brier score and calibration, or a regression's R² and errors."""
    facts = [("Outcome", result["outcome"])]
    if result["cohort"] == "held-out rows":
        title = f"Validation of job {result['job'][:16]}"
        facts.append(("Note", "these rows also chose the job's best round, so the result can be slightly optimistic"))
    else:
        title = f"Validation of model {result['job'][:16]}"
    return (_classifier if result["task"] == "binary" else _regression)(result, title, facts)


def _classifier(result: Result, title: str, facts: list[tuple[str, str]]) -> Report:
    rows = result["rows"]
    positives = result["positives"]
    auc = result["auc"]
    low, high = (min(1.0, max(0.0, limit)) for limit in _interval(auc, result["auc_std_error"]))
    bins = [
        {**bin_, "observed": bin_["positives"] / bin_["rows"], **_wilson(bin_["positives"], bin_["rows"])}
        for bin_ in result["calibration"]
    ]
    predicted = math.fsum(bin_["predicted"] * bin_["rows"] for bin_ in bins) / rows
    metrics = (
        (text_cell("AUC"), *(Cell(value, fixed(value, 3)) for value in (auc, low, high))),
        (text_cell("Brier score"), number_cell(result["brier"]), BLANK, BLANK),
        (text_cell("Observed rate"), *map(number_cell, (positives / rows, *_wilson(positives, rows).values()))),
        (text_cell("Mean prediction"), number_cell(predicted), BLANK, BLANK),
    )
    keys = ("predicted", "observed", "ci_low", "ci_high")
    calibration = tuple(
        (
            count_cell(index),
            count_cell(bin_["rows"]),
            count_cell(bin_["positives"]),
            *(number_cell(bin_[key]) for key in keys),
        )
        for index, bin_ in enumerate(bins, 1)
    )
    tables = (
        Table("Performance", _HEADER, metrics),
        Table("Calibration", ("bin", "n", "positives", "predicted", "observed", *_HEADER[2:]), calibration),
    )
    error_max = math.ceil(result["auc_error_max"] * 10_000) / 10_000
    ties = f"nearly equal scores count as tied; unless they are equal, that changes it by up to {fixed(error_max, 4)}"
    facts += [
        ("Positives", f"{positives:,}"),
        ("Precision of the AUC", ties if error_max else "exact"),
        ("Interval of the AUC", "DeLong's, approximated from the bins; it assumes independent rows"),
    ]
    few = min(positives, rows - positives)
    warnings = (f"One class has only {few} rows, so the AUC's interval is unreliable.",) if few < FEW_ROWS else ()
    series = Series(result["outcome"], *(tuple(bin_[key] for bin_ in bins) for key in keys))
    caption = f"AUC {fixed(auc, 3)} ({fixed(low, 3)} to {fixed(high, 3)}). Brier score {number(result['brier'])}."
    figure = Curves("calibration", "Predicted probability", "Observed rate", (series,), caption=caption)
    json = {**result, "auc_ci_low": low, "auc_ci_high": high, "calibration": bins}
    return Report(title, tables, tuple(facts), warnings, figure, json)


def _regression(result: Result, title: str, facts: list[tuple[str, str]]) -> Report:
    json = dict(result)
    rows = []
    for key, name in (
        ("r_squared", "R²"),
        ("mean_absolute_error", "Mean absolute error"),
        ("root_mean_squared_error", "Root mean squared error"),
        ("bias", "Mean error (predicted - observed)"),
    ):
        limits = [BLANK, BLANK]
        if (error := result.get(f"{key}_std_error")) is not None:
            json[f"{key}_ci_low"], json[f"{key}_ci_high"] = interval = _interval(result[key], error)
            limits = list(map(number_cell, interval))
        rows.append((text_cell(name), number_cell(result[key]), *limits))
    return Report(title, (Table("Performance", _HEADER, tuple(rows)),), tuple(facts), json=json)


def _interval(value: float, standard_error: float) -> tuple[float, float]:
    return value - Z_95 * standard_error, value + Z_95 * standard_error


def _wilson(positives: int, rows: int) -> dict[str, float]:
    """The score interval of a proportion (Wilson 1927)."""
    z_squared = Z_95 * Z_95
    centre = (positives + z_squared / 2) / (rows + z_squared)
    half = Z_95 * math.sqrt(positives * (rows - positives) / rows + z_squared / 4) / (rows + z_squared)
    return {"ci_low": centre - half if positives else 0.0, "ci_high": centre + half if positives < rows else 1.0}
