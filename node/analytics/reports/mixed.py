"""The report of a mixed model: its fixed effects, and its variance components as in lme4's `VarCorr`."""

import math
from collections.abc import Iterator
from dataclasses import replace
from itertools import combinations
from typing import Final

from node.analytics.reports.glm import coding_facts, glm_style
from node.analytics.reports.inputs import Analysis, Result
from node.analytics.reports.numbers import BLANK, finite, fixed, number_cell, text_cell
from node.analytics.reports.regression.model import model_report, rank
from node.analytics.reports.report import Cell, Fact, Report, Table
from node.analytics.spec.mixed import Mixed
from node.analytics.spec.plan import SITE

_FEW_GROUPS: Final = 30


def report(result: Result, analysis: Analysis) -> Report:
    """Fixed effects with Wald intervals, and the random effects' variances and correlations."""
    query = analysis.query
    assert isinstance(query, Mixed)
    components = list(_components(result))
    parameters = rank(result) + len(components)
    log_likelihood = float(result["log_likelihood"])
    variance = finite(result["residual_variance"])
    fit = {
        "family": query.family,
        "link": query.distribution.link.name,
        "reml": query.is_reml,
        "nagq": None if query.distribution.is_linear else query.nagq,
        "events": None if result["events"] is None else int(result["events"]),
        "groups": {str(name): None if count is None else int(count) for name, count in result["groups"]},
        "variance_components": components,
        "sigma": None if variance is None else math.sqrt(variance),
        "singular": bool(result["singular"]),
        "rank": rank(result),
        "parameters": parameters,
        "log_likelihood": log_likelihood,
        "aic": 2 * (parameters - log_likelihood),
    }
    style = glm_style(analysis.plan, query)
    style = replace(style, title=style.title.replace("regression", "mixed model"), has_f_tests=False)
    facts = [*coding_facts(result, analysis, query), *_facts(fit, analysis.k)]
    model = model_report(result, analysis, style, facts, fit, fit_warnings=list(_warnings(fit)))
    header = ("Group", "Effect", "With", "Variance or covariance", "SD", "Correlation")
    coefficients, *others = model.tables
    return replace(
        model, tables=(coefficients, Table("Random effects", header, tuple(map(_cells, components))), *others)
    )


def _components(result: Result) -> Iterator[Result]:
    """One for each variance and covariance. `sd_or_correlation` is lme4's `sdcor`."""

    def component(group: str, term: str | None, other: str | None, value: float, scaled: float | None) -> Result:
        return {"group": group, "term": term, "other": other, "variance": value, "sd_or_correlation": scaled}

    for block in result["random"]:
        group = str(block["group"])
        names = list(map(str, block["terms"]))
        matrix = [list(map(float, row)) for row in block["covariance"]]
        deviations = [math.sqrt(matrix[at][at]) for at in range(len(names))]
        for at, name in enumerate(names):
            yield component(group, name, None, matrix[at][at], deviations[at])
        for one, other in combinations(range(len(names)), 2):
            scale = deviations[one] * deviations[other]
            correlation = matrix[one][other] / scale if scale else None
            yield component(group, names[one], names[other], matrix[one][other], correlation)
    if (variance := finite(result["residual_variance"])) is not None:
        yield component("Residual", None, None, variance, math.sqrt(variance))


def _cells(component: Result) -> tuple[Cell, ...]:
    names = [text_cell(component[key] or "") for key in ("group", "term", "other")]
    scaled = number_cell(component["sd_or_correlation"], 4)
    last = (scaled, BLANK) if component["other"] is None else (BLANK, scaled)
    return *names, number_cell(component["variance"], 4), *last


def _facts(fit: Result, k: int) -> Iterator[Fact]:
    groups = []
    for name, count in fit["groups"].items():
        shown = f"fewer than {k}" if count is None else f"{count:,}"
        groups.append(f"{shown} sites" if name == SITE else f"{shown} of {name}, within sites")
    yield "Groups", "; ".join(groups)
    yield "Method", _method(fit)
    yield "Standard errors", "model-based; Wald intervals"
    yield "Restricted log-likelihood" if fit["reml"] else "Log-likelihood", fixed(fit["log_likelihood"], 2)
    yield "AIC", fixed(fit["aic"], 1)


def _method(fit: Result) -> str:
    if fit["nagq"] is None:
        return "REML" if fit["reml"] else "maximum likelihood"
    if fit["nagq"] == 1:
        return "maximum likelihood, with Laplace's approximation"
    return f"maximum likelihood, with adaptive Gauss-Hermite quadrature at {fit['nagq']} nodes"


def _warnings(fit: Result) -> Iterator[str]:
    if fit["singular"]:
        yield (
            "The fit is singular: a variance is 0, or some random effects are perfectly correlated. The data may not "
            "support this many random effects, so consider removing one."
        )
    for name, count in fit["groups"].items():
        if count is None or count < _FEW_GROUPS:
            yield (
                f"With fewer than {_FEW_GROUPS} groups of {name}, Wald intervals tend to be too narrow for the "
                "intercept, for terms that are constant within those groups, and for terms with a random slope."
            )
