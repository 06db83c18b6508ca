"""Adds a binomial model's adjusted risks and its AUC to its report."""

import math
from typing import Final

from node.analytics.reports.inputs import Result
from node.analytics.reports.numbers import BLANK, estimate_cells, finite, fixed, number_cell, p_cell, text_cell
from node.analytics.reports.regression.coefficients import Style, infer
from node.analytics.reports.report import Report, Table

_PLAIN: Final = Style("", None, "")
_RATIO: Final = Style("", "Risk ratio", "")
_INTERVAL: Final = ("estimate", "std_error", "ci_low", "ci_high")


def with_risks(report: Report, result: Result, column: str) -> Report:
    """Each level's risk, and its difference and ratio to the first. A ratio's interval is symmetric in logarithms."""
    if result.get("risks") is None:
        warning = "There are no adjusted risks, because some coefficients have no estimate. Remove their terms."
        return report.extended(warnings=[warning], json={"risks": None})
    levels = result["risks"]
    reference, *others = levels
    records = []
    for level in levels:
        risk = infer({"name": level["name"], **level["risk"]}, _PLAIN)
        records.append(_record("risk", risk["name"], risk) | {"p": None})
    for level in others:
        name = f"{level['name']} - {reference['name']}"
        records.append(_record("difference", name, infer({"name": name, **level["difference"]}, _PLAIN)))
    for level in others:
        if "ratio" in level:
            records.append(_ratio(f"{level['name']} / {reference['name']}", level["ratio"]))
    rows = []
    for record in records:
        value, low, high = estimate_cells(record["estimate"], record["ci_low"], record["ci_high"])
        p = BLANK if record["measure"] == "risk" else p_cell(record["p"])
        names = text_cell(str(record["name"])), text_cell(str(record["measure"]))
        rows.append((*names, value, number_cell(record["std_error"]), low, high, p))
    header = (column, "Measure", "Estimate", "SE", "95% CI low", "95% CI high", "p")
    return report.extended(
        tables=[Table("Adjusted risks", header, tuple(rows))],
        facts=[("Adjusted risks", f"the mean prediction if all rows had that level of {column}; delta method")],
        json={"risks": records},
    )


def with_auc(report: Report, result: Result) -> Report:
    """The AUC of the rows to which the model was fitted."""
    auc = finite(result.get("auc"))
    text = "not shown" if auc is None else f"{fixed(auc, 3)}, in the rows of the fit"
    return report.extended(facts=[("AUC", text)], json={"auc": auc})


def _record(measure: str, name: str, inferred: Result) -> Result:
    return {"measure": measure, "name": name} | {key: inferred[key] for key in (*_INTERVAL, "p")}


def _ratio(name: str, ratio: Result) -> Result:
    logarithm = {"estimate": math.log(ratio["estimate"]), "std_error": ratio["std_error"] / ratio["estimate"]}
    inferred = infer({"name": name, **logarithm}, _RATIO)
    limits = {"ci_low": inferred["ratio_ci_low"], "ci_high": inferred["ratio_ci_high"]}
    return _record("ratio", name, inferred | ratio | limits)
