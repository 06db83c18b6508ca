"""What the report of a model adds about its imputations."""

from collections.abc import Iterator, Sequence
from typing import Final

from node.analytics.reports.inputs import Result
from node.analytics.reports.numbers import count_cell, finite, number_cell, percent, text_cell
from node.analytics.reports.report import Report, Table
from node.analytics.spec.regression import Regression

_KEYS: Final = ("df", "riv", "lambda", "fmi")
_IMPUTATIONS_PER_FMI: Final = 100
"""The rule of thumb of White, Royston and Wood (2011)."""


def with_imputation(report: Report, result: Result, query: Regression, page_format: int) -> Report:
    """Add the imputed columns, and each coefficient's fraction of missing information."""
    described = result["imputation"]
    columns: list[Result] = [
        {"name": str(each["name"]), "missing": int(each["missing"]), "method": str(each["method"])}
        for each in described["columns"]
    ]
    predictors = list(map(str, described["predictors"]))
    recomputed = list(map(str, described["recomputed"]))
    cycles = int(described["cycles"])
    json: Result = {
        key: _with_fractions(report.json[key], result[key]) for key in ("terms", "contrasts") if key in report.json
    }
    information = tuple(
        (text_cell(each["name"]), number_cell(each["fmi"]), number_cell(each["riv"]), number_cell(each["df"]))
        for records in json.values()
        for each in records
    )
    tables = [
        Table("Missing information", ("Term", "Fraction (FMI)", "Relative increase in variance", "df"), information)
    ]
    if columns:
        rows = tuple((text_cell(c["name"]), count_cell(c["missing"]), text_cell(c["method"])) for c in columns)
        tables.append(Table("Imputed columns", ("Column", "Missing rows", "Model"), rows))
    errors = "robust (HC0 sandwich)" if report.json["robust"] else "model-based"
    facts = [
        ("Imputations", f"{query.impute}, each after {cycles} {'cycle' if cycles == 1 else 'cycles'}"),
        ("Imputation models use", ", ".join(predictors)),
        ("Pooling", f"Rubin's rules, of {errors} standard errors; t intervals with Barnard-Rubin degrees of freedom"),
    ]
    if recomputed:
        facts.append(("Recomputed in each imputation", ", ".join(recomputed)))
    imputation = {
        "imputations": query.impute,
        "cycles": cycles,
        "columns": columns,
        "predictors": predictors,
        "recomputed": recomputed,
        "df_complete": int(result["df_complete"]),
    }
    warnings = list(_warnings(described["columns"], json["terms"], query))
    if page_format >= 5:
        warnings.extend(_bias_warnings(described))
    if result.get("overdispersed") and not report.json["robust"]:
        warnings.append("The counts are overdispersed, so these intervals are too narrow. Add --robust.")
    return report.extended(tables=tables, facts=facts, warnings=warnings, json={**json, "imputation": imputation})


def _with_fractions(inferred: Sequence[Result], pooled: Sequence[Result]) -> list[Result]:
    return [own | {key: finite(source[key]) for key in _KEYS} for own, source in zip(inferred, pooled, strict=True)]


def _warnings(columns: Sequence[Result], terms: Sequence[Result], query: Regression) -> Iterator[str]:
    if not columns:
        yield "No value was imputed, because these rows are complete. Omit --impute."
        return
    if lacking := [str(each["name"]) for each in columns if each["has_empty_site"]]:
        yield (
            f"At least one site has no value of {', '.join(lacking)}. The imputations assume that its rows resemble "
            "those of the other sites."
        )
    has_curves = any(each.power > 1 or each.transform == "spline" for each in query.variables)
    if has_curves or any(len(term) > 1 for term in query.terms):
        yield (
            "The imputation models have only linear main effects, so they can bias interactions, powers and splines "
            "toward 0."
        )
    largest = max((term["fmi"] for term in terms if term["fmi"] is not None), default=0)
    if query.impute < _IMPUTATIONS_PER_FMI * largest:
        yield (
            f"Up to {percent(largest, 0)} of the information is missing. For results that change little when you "
            "repeat the query, set --impute to at least that percentage."
        )


def _bias_warnings(described: Result) -> Iterator[str]:
    if "nonlinear" not in described:
        # Before query version 4, the owners recompute every expression, and don't say which have imputed inputs.
        has_numbers = any(str(each["method"]).startswith("linear") for each in described["columns"])
        if has_numbers and described["recomputed"]:
            yield (
                "A threshold or another nonlinear function of imputed numbers can be severely biased. If that "
                f"describes {' or '.join(map(str, described['recomputed']))}, ask again under protocol version 6, "
                "which can impute the expression itself."
            )
        return
    if nonlinear := ", ".join(map(str, described["nonlinear"])):
        yield (
            f"The model computes {nonlinear} from numbers that were imputed as normally distributed. That can bias "
            "the estimates, severely so for a threshold. Compare with the complete cases. An expression is imputed "
            "itself if it has one incomplete column, which is neither auxiliary nor in another term."
        )
    if bounded := ", ".join(map(str, described["bounded"])):
        yield (
            f"A normal distribution fits {bounded} poorly: it gives negative values, which no row has. Imputing such "
            "a count or skewed column can bias the estimates. Compare with the complete cases, or with a model that "
            "groups the values with cut()."
        )
