"""Pools the sites' estimates with random effects, as `metafor::rma` does: by DerSimonian and Laird (1986), or REML."""

import math
from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import groupby
from typing import Final

from scipy import special

from node.analytics.reports.inputs import Analysis, Result
from node.analytics.reports.numbers import (
    BLANK,
    count_cell,
    estimate_cells,
    finite,
    number_cell,
    p_cell,
    percent,
    text_cell,
)
from node.analytics.reports.regression.coefficients import INTERCEPT, Style, effect_of, infer
from node.analytics.reports.regression.heterogeneity import reml_variance
from node.analytics.reports.regression.term_labels import coefficient_labels
from node.analytics.reports.render.panels import Panel, Panels, Row
from node.analytics.reports.report import Cell, Report, Table
from node.analytics.spec.names import listed
from node.analytics.spec.regression import MetaMethod, Regression

_REASONS: Final = {
    "no-rows": "it has no usable rows",
    "not-estimable": "it lacks the level, its reference, variation in the term, or events",
    "infinite": "the estimate is infinite, as when a group has no events",
    "too-few-rows": "it has too few rows or clusters for a standard error",
}
_ESTIMATORS: Final = {"DL": "DerSimonian-Laird", "REML": "REML"}
_FIGURE: Final = "the area of a square shows the weight of its site, and a diamond is a pooled estimate"


def with_meta_analysis(report: Report, result: Result, analysis: Analysis, style: Style) -> Report:
    """Add the pooled estimates and each site's to a model's report, and draw those instead of its coefficients."""
    style = replace(style, df=None)
    size = len(result["sites"])
    records = result["site_estimates"]
    query = analysis.query
    assert isinstance(query, Regression)
    terms = [_pool(records[at : at + size], style, query.meta_method) for at in range(0, len(records), size)]
    pooled = [term for term, _ in terms]
    sites = [site for _, own in terms for site in own]
    labels = coefficient_labels(result, analysis)
    panels = tuple(
        Panel(labels[term["name"]], tuple(_rows(term, own, style)))
        for term, own in terms
        if term["sites"] and (term["name"] != INTERCEPT or len(terms) == 1)
    )
    estimator = _ESTIMATORS[query.meta_method]
    method = f"random effects ({estimator}) with normal intervals; Coefficients is one fit to all sites' rows"
    return replace(
        report,
        tables=(*report.tables, _pooled_table(pooled, style), _sites_table(sites, style)),
        facts=(*report.facts, ("Meta-analysis", method), *([("Figure", _FIGURE)] if panels else [])),
        warnings=(*report.warnings, *_absences(sites)),
        figure=Panels(style.ratio or "Estimate", bool(style.ratio), (), panels) if panels else None,
        json=report.json | {"meta_analysis": pooled, "site_estimates": sites},
    )


def _pool(records: Sequence[Result], style: Style, method: MetaMethod) -> tuple[Result, list[Result]]:
    """One coefficient's pooled estimate, and the sites' with their weights in percent."""
    points = [(each["estimate"], each["std_error"] ** 2) for each in records if each["reason"] is None]
    pooled = {"name": records[0]["name"], "estimate": None, "std_error": None}
    spread: Result = dict.fromkeys(("tau2", "q", "q_df", "q_p", "i2"))
    tau2 = total = 0.0
    if points:
        weights = [1 / variance for _, variance in points]
        df = len(points) - 1
        fixed_effect = math.fsum(estimate / variance for estimate, variance in points) / math.fsum(weights)
        q = math.fsum((estimate - fixed_effect) ** 2 / variance for estimate, variance in points)
        if df:
            # The sum over pairs is sum(w) - sum(w^2) / sum(w), without its cancellation.
            scale = 2 * math.fsum(a * b for at, a in enumerate(weights) for b in weights[:at]) / math.fsum(weights)
            tau2 = max(q - df, 0) / scale
            i2 = 100 * max(q - df, 0) / max(q, df)  # Higgins and Thompson 2002
            if method == "REML":
                tau2 = reml_variance(points)
                i2 = 100 * tau2 / (tau2 + df / scale)
            spread = {"tau2": tau2, "q": q, "q_df": df, "q_p": finite(special.chdtrc(df, q)), "i2": i2}
        total = math.fsum(1 / (variance + tau2) for _, variance in points)
        mean = math.fsum(estimate / (variance + tau2) for estimate, variance in points) / total
        pooled |= {"estimate": mean, "std_error": 1 / math.sqrt(total)}
    sites = [
        {"site": str(each["site"]), **infer(each, style), "reason": each["reason"]}
        | {"weight": None if each["reason"] else 100 / (each["std_error"] ** 2 + tau2) / total}
        for each in records
    ]
    return infer(pooled, style) | {"sites": len(points)} | spread, sites


def _percent_cell(value: float | None) -> Cell:
    return Cell(value, percent(None if value is None else value / 100))


def _pooled_table(terms: Sequence[Result], style: Style) -> Table:
    effect = style.ratio or "Estimate"
    header = ("Term", "Pooled sites", effect, "95% CI low", "95% CI high", "p", "tau²", "I²", "Q", "Q p")
    rows = tuple(
        (
            *(text_cell(each["name"]), count_cell(each["sites"]), *estimate_cells(*effect_of(each, style))),
            *(p_cell(each["p"]), number_cell(each["tau2"]), _percent_cell(each["i2"])),
            *(number_cell(each["q"]), p_cell(each["q_p"])),
        )
        for each in terms
    )
    return Table("Meta-analysis", header, rows)


def _sites_table(sites: Sequence[Result], style: Style) -> Table:
    header = ("Term", "Site", style.ratio or "Estimate", "95% CI low", "95% CI high", "Weight")
    rows = tuple(
        (
            *(text_cell(each["name"]), text_cell(each["site"]), *estimate_cells(*effect_of(each, style))),
            BLANK if each["reason"] else _percent_cell(each["weight"]),
        )
        for each in sites
    )
    return Table("Estimates by site", header, rows)


def _rows(pooled: Result, sites: Sequence[Result], style: Style) -> Iterator[Row]:
    for each in (*sites, pooled):
        value, low, high = effect_of(each, style)
        spread = "" if pooled["i2"] is None else f" (I² = {percent(pooled['i2'] / 100, 0)})"
        label = f"Random effects{spread}" if each is pooled else each["site"]
        yield Row(label, math.nan if value is None else value, low, high, each.get("weight", 100.0), each is pooled)


def _absences(sites: Sequence[Result]) -> Iterator[str]:
    absent = sorted((each for each in sites if each["reason"]), key=lambda each: (each["site"], each["reason"]))
    terms = len({each["name"] for each in sites})
    for (site, reason), records in groupby(absent, lambda each: (each["site"], each["reason"])):
        names = [each["name"] for each in records]
        which = "any term" if len(names) == terms > 1 else listed(names)
        yield f"The meta-analysis has no estimate from {site} for {which}: {_REASONS[reason]}."
