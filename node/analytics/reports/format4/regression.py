"""What this format adds to the reports of models: the covariance matrix, contrasts, tests of terms and balance."""

import math
from collections.abc import Iterator
from dataclasses import replace

from scipy import special

from node.analytics.reports.format1.numbers import BLANK, count_cell, fixed, number_cell, p_cell, text_cell
from node.analytics.reports.format1.regression import (
    _INTERCEPT,
    Style,
    _forest,
    _infer,
    _tables,
    describe_event,
    finite,
)
from node.analytics.reports.format1.report import Cell, Forest, Report, Table
from node.analytics.reports.format4.inputs import Analysis, Cox, Glm, Result
from node.analytics.reports.format4.meta_analysis import add_meta_analysis
from node.analytics.reports.format4.term_labels import label_forest

_HIDDEN = Cell(None, "*")
_FEW_CLUSTERS = 30
_IMBALANCE = 0.1
"""The usual threshold of a standardized mean difference (Austin 2009)."""
_MEANS = ("mean_control", "mean_treated", "weighted_mean_control", "weighted_mean_treated")


def is_robust(result: Result, query: Glm | Cox) -> bool:
    """Whether the standard errors are sandwich estimates."""
    return bool(result.get("robust", query.robust))


def for_format1(result: Result) -> Result:
    """Format 1 takes a fit with an infinite coefficient to have no estimates at all."""
    return result | {"converged": result["converged"] or "vcov" in result}


def describe_errors(result: Result, analysis: Analysis) -> str:
    """The kind of standard errors."""
    query = analysis.query
    assert isinstance(query, Glm | Cox)
    if query.cluster is None:
        return "robust (HC0 sandwich)" if is_robust(result, query) else "model-based"
    clusters = f"fewer than {analysis.k}" if result["clusters"] is None else f"{result['clusters']:,}"
    return f"robust, for {clusters} clusters of {query.cluster} within sites"


def extend_report(report: Report, result: Result, analysis: Analysis, divergence: str) -> Report:
    """Add to format 1's report of `for_format1(result)`. `divergence` says why a coefficient can be infinite."""
    query = analysis.query
    assert isinstance(query, Glm | Cox)
    ratio = report.tables[0].header[3] if "ratio" in report.json["terms"][0] else None
    df = int(result["df_residual"]) if isinstance(query, Glm) and query.family == "gaussian" else None
    style = Style(report.title, ratio, divergence, df)
    json = {"converged": bool(result["converged"]), "robust": is_robust(result, query), "vcov": None}
    # Format 1 takes the labels of a derived factor for numbers.
    labelled = [name for name, column in analysis.plan.columns.items() if column.r_class]
    untrue = tuple(f"{name} has {what}" for name in labelled for what in ("numbers as levels", "only the values 1"))
    report = replace(
        report,
        warnings=tuple(each for each in _warnings(report, result, style) if not each.startswith(untrue)),
        json=report.json | json | {"nobs": int(result["nobs" if "nobs" in result else "rows"])},
    )
    if report.figure is not None and (forest := _whole_forest(report, result, style)):
        report = replace(report, figure=label_forest(forest, result, analysis))
    if "site_estimates" in result:
        report = add_meta_analysis(report, result, analysis, style)
    if query.cluster is not None:
        report = _add(report, {"clusters": None if result["clusters"] is None else int(result["clusters"])})
        if (result["clusters"] or 0) < _FEW_CLUSTERS:
            few = f"With fewer than {_FEW_CLUSTERS} clusters, robust standard errors tend to be too small."
            report = replace(report, warnings=(*report.warnings, few))
    if query.weights is not None:
        report = replace(report, facts=(*report.facts, ("Weights", query.weights)))
    if result.get("contrasts"):
        contrasts = [_infer(each, style) for each in result["contrasts"]]
        (table,) = _tables(contrasts, style)
        report = _add(report, {"contrasts": contrasts}, Table("Contrasts", ("Contrast", *table.header[1:]), table.rows))
    if "anova" in result:
        report = _add_tests(report, result, df)
    if query.ipw is not None:
        report = _add_balance(report, result, analysis, query.ipw)
    return _add_covariance(report, result) if "vcov" in result else report


def rank(result: Result) -> int:
    """The number of coefficients that are not aliased."""
    return int(result.get("rank", sum(term["estimate"] is not None for term in result["terms"])))


def _whole_forest(report: Report, result: Result, style: Style) -> Forest | None:
    """Format 1's forest, with a row that says NA for each infinite coefficient."""
    unknown = dict.fromkeys(("estimate", "ci_low", "ci_high", "ratio", "ratio_ci_low", "ratio_ci_high"), math.nan)
    terms = [each | unknown if each["name"] in result["diverging"] else each for each in report.json["terms"]]
    if (forest := _forest(result, terms, report.json["references"], style)) is None:
        return None
    rows = (replace(each, low=None, high=None) if math.isnan(each.value) else each for each in forest.estimates)
    return replace(forest, estimates=tuple(rows))


def _add(report: Report, json: Result, *tables: Table) -> Report:
    return replace(report, tables=(*report.tables, *tables), json=report.json | json)


def _warnings(report: Report, result: Result, style: Style) -> Iterator[str]:
    if result["converged"] or "vcov" not in result:
        yield from report.warnings
        return
    infinite = list(map(str, result["diverging"]))
    others = " The other coefficients are at their limits, which R prints too." * (len(infinite) < rank(result))
    yield (
        f"These tend to infinity, so they have no estimate (NA): {', '.join(infinite)}. {style.divergence}{others} "
        "Remove the term or merge its levels. If the cause is a reference level, choose another with --ref."
    )
    if aliased := [
        each["name"] for each in result["terms"] if each["estimate"] is None and each["name"] not in infinite
    ]:
        yield f"Not estimable (NA), being constant or determined by earlier terms: {', '.join(aliased)}."
    yield from (warning for warning in report.warnings if not warning.startswith("Not estimable"))


def _add_covariance(report: Report, result: Result) -> Report:
    names = [term["name"] for term in report.json["terms"]]
    matrix = [[finite(value) for _, value in zip(names, row, strict=True)] for row in result["vcov"]]
    rows = tuple((text_cell(name), *map(number_cell, row)) for name, row in zip(names, matrix, strict=True))
    table = Table("Covariance", ("Term", *names), rows, is_data=True)
    return _add(report, {"vcov": {"terms": names, "matrix": matrix}}, table)


def _add_tests(report: Report, result: Result, df_residual: int | None) -> Report:
    def test(name: str, chi_square: float | None, df: int | None) -> Result:
        statistic, p = finite(chi_square), None
        if statistic is not None and df and df_residual is not None:
            statistic /= df
            p = special.fdtrc(df, df_residual, statistic)
        elif statistic is not None and df:
            p = special.chdtrc(df, statistic)
        return {name: statistic, f"{name}_p": finite(p)}

    tests = [
        {"term": str(each["term"]), "df": int(each["df"]), **test("wald", each["wald"], each["df"])}
        | {"lr_df": None if each["lr_df"] is None else int(each["lr_df"]), **test("lr", each["lr"], each["lr_df"])}
        for each in result["anova"]
    ]
    name, width = "chi-square" if df_residual is None else "F", 4 if report.json["robust"] else 7
    rows = []
    for each in tests:
        wald = count_cell(each["df"]), number_cell(each["wald"]), p_cell(each["wald_p"])
        ratio = count_cell(each["lr_df"]), number_cell(each["lr"]), p_cell(each["lr_p"])
        rows.append((text_cell(each["term"]), *wald, *((BLANK,) * 3 if each["lr_df"] is None else ratio))[:width])
    header = ("Term", "df", f"Wald {name}", "Wald p", "LR df", f"LR {name}", "LR p")[:width]
    note = "each term given all the others"
    if report.json["robust"]:
        note += "; likelihood-ratio tests do not hold with robust errors"
    elif any(each["lr_df"] is None for each in tests):
        note += "; a term within an interaction has only a Wald test, where the other variables are 0 or the reference"
    json = {"anova": tests, "anova_statistic": "chisq" if df_residual is None else "F"}
    report = replace(report, facts=(*report.facts, ("Tests of terms", note)))
    return _add(report, json, Table("Tests of terms", header, tuple(rows)))


def _add_balance(report: Report, result: Result, analysis: Analysis, model: Glm) -> Report:
    ipw = result["ipw"]
    groups = [
        {"group": str(each["group"]), "rows": each["rows"], "effective_rows": finite(each["effective_rows"])}
        for each in ipw["groups"]
    ]
    balance: list[Result] = [
        {
            "variable": str(each["variable"]),
            "level": None if each["level"] is None else str(each["level"]),
            **{key: finite(each[key]) for key in (*_MEANS, "smd", "weighted_smd")},
        }
        for each in result["balance"]
    ]
    rows, unbalanced = [], []
    for each in balance:
        label = each["variable"] + ("" if each["level"] is None else f": {each['level']}")
        means = [_HIDDEN if each[key] is None else number_cell(each[key]) for key in _MEANS]
        before, after = (Cell(each[key], fixed(each[key], 3)) for key in ("smd", "weighted_smd"))
        rows.append((text_cell(label), *means[:2], before, *means[2:], after))
        unbalanced += [label] * (abs(each["weighted_smd"] or 0) > _IMBALANCE)
    header = ("Variable", "Control", "Treated", "SMD", "Weighted control", "Weighted treated", "Weighted SMD")
    sizes = "; ".join(
        f"{each['group']} "
        + ("*" if each["rows"] is None else f"{fixed(each['effective_rows'], 1)} of {each['rows']:,}")
        for each in groups
    )
    facts = [
        ("Weights", f"inverse probability of treatment (average effect), from {model.formula}"),
        ("Treated", describe_event(analysis.plan, model)),
        ("Effective sample size", sizes),
    ]
    if any(each[key] is None for each in balance for key in _MEANS):
        facts.append(("*", f"hidden, because it would show a count below {analysis.k}"))
    warnings = []
    causes = {str(each["term"]): None for each in ipw["terms"] if each["name"] in ipw["diverging"]}
    if diverging := [term for term in causes if term != _INTERCEPT]:
        warnings.append(
            f"Some rows could have had only one treatment, because of their {', '.join(diverging)}, so the weights "
            "cannot balance them. Leave those rows out with --where, or merge levels."
        )
    if unbalanced:
        warnings.append(f"After weighting, the SMD is still above {_IMBALANCE} for {', '.join(unbalanced)}.")
    terms = [_infer(term, Style("", "Odds ratio", "")) for term in ipw["terms"]]
    json = {"balance": balance, "ipw": {"formula": model.formula, "terms": terms, "groups": groups}}
    report = replace(report, facts=(*report.facts, *facts), warnings=(*report.warnings, *warnings))
    return _add(report, json, Table("Balance", header, tuple(rows)))
