"""The report of a generalized linear model. Its labels and properties come from the family's declaration."""

import math
from collections.abc import Iterator
from typing import Final

from node.analytics.reports.inputs import Analysis, Plan, Result
from node.analytics.reports.numbers import finite, fixed, number
from node.analytics.reports.regression.coefficients import Style, reference_facts
from node.analytics.reports.regression.model import describe_errors, is_robust, model_report, rank
from node.analytics.reports.regression.predictions import with_auc, with_risks
from node.analytics.reports.regression.variables import describe_event, has_event
from node.analytics.reports.report import Fact, Report
from node.analytics.spec.families.catalog import labels_of
from node.analytics.spec.level_texts import level_numbers
from node.analytics.spec.regression import Glm, comparison

_EXACT: Final = 1e-20
"""The share of the null deviance below which only rounding errors are left."""
_OVERDISPERSED: Final = 2
"""The deviance per degree of freedom above which the standard errors of a count model are clearly too small."""


def report(result: Result, analysis: Analysis) -> Report:
    """Coefficients with Wald intervals. As in R's `summary.glm`, an estimated dispersion gives t statistics."""
    query = analysis.query
    assert isinstance(query, Glm)
    fit = _fit(result, query)
    if analysis.page_format >= 4:
        fit |= _likelihood(result, fit, query)
    facts = [*coding_facts(result, analysis, query), *_fit_facts(result, fit, analysis, query)]
    df = fit["df_residual"] if query.distribution.has_dispersion else None
    style = glm_style(analysis.plan, query, df)
    model = model_report(result, analysis, style, facts, fit, fit_warnings=list(_warnings(fit, analysis.plan, query)))
    if query.risks is not None:
        model = with_risks(model, result, query.risks)
    if query.auc:
        model = with_auc(model, result)
    return model


def glm_style(plan: Plan, query: Glm, df: int | None = None) -> Style:
    """How the family names this model and its coefficients."""
    labels = labels_of(query.distribution)
    ratio = labels.ratio
    if labels.binary_ratio and _models_risk(plan, query):
        ratio = labels.binary_ratio
    return Style(labels.title, ratio, labels.divergence, df, has_f_tests=query.distribution.is_linear)


def _models_risk(plan: Plan, query: Glm) -> bool:
    has_two_values = len(plan.column(query.outcome).levels) == 2 or query.event_level is not None
    return has_two_values and query.exposure is None


def _fit(result: Result, query: Glm) -> Result:
    """The JSON keys that describe the fit as a whole."""
    deviance = finite(result["deviance"])
    null_deviance = finite(result["null_deviance"])
    fit: Result = {
        "family": query.family,
        "robust": is_robust(result, query),
        "events": None if result["events"] is None else int(result["events"]),
        "deviance": deviance,
        "df_residual": int(result["df_residual"]),
        "null_deviance": null_deviance,
        "df_null": int(result["df_null"]),
        "aic": finite(result["aic"]),
    }
    # Only results of query version 3 have these.
    fit |= {key: finite(result[key]) for key in ("theta", "theta_std_error", "pearson_dispersion") if key in result}
    if "overdispersed" in result:
        fit["overdispersed"] = bool(result["overdispersed"])
    if "design" in result:
        fit["link"] = query.distribution.link.name
    if query.distribution.is_linear and deviance is not None:
        # As in R's `summary.lm`: the deviances are the residual and the total sum of squares.
        fit["sigma"] = math.sqrt(deviance / fit["df_residual"])
        fit["r_squared"] = finite(1 - deviance / null_deviance) if null_deviance else None
    return fit


def _likelihood(result: Result, fit: Result, query: Glm) -> Result:
    log_likelihood = None
    if fit["aic"] is not None:
        # As in R's `logLik.glm`, an estimated dispersion is one more parameter.
        parameters = rank(result) + int(query.distribution.has_dispersion or query.distribution.has_theta)
        log_likelihood = parameters - fit["aic"] / 2
    return {"rank": rank(result), "log_likelihood": log_likelihood, "dispersion": _dispersion(result, fit, query)}


def _dispersion(result: Result, fit: Result, query: Glm) -> float | None:
    if not query.distribution.has_dispersion:
        return 1.0
    if not query.distribution.is_linear:
        return finite(result["dispersion"])
    sigma: float | None = fit.get("sigma")
    return None if sigma is None else sigma * sigma


def coding_facts(result: Result, analysis: Analysis, query: Glm) -> list[Fact]:
    """The reference levels and the modelled level. That of a derived factor comes first."""
    plan = analysis.plan
    references = reference_facts(result)
    is_derived_factor = plan.column(query.outcome).r_class is not None
    if not is_derived_factor and not has_event(plan, query):
        return references
    outcome = describe_event(plan, query)
    if result["events"] is not None and has_event(plan, query):
        outcome += f", in {int(result['events']):,} rows"
    elif analysis.page_format >= 4 and query.distribution.is_binary:
        outcome += f"; one class has fewer than {analysis.k} rows"
    if is_derived_factor:
        return [("Outcome", outcome), *references]
    return [*references, ("Outcome", outcome)]


def _fit_facts(result: Result, fit: Result, analysis: Analysis, query: Glm) -> Iterator[Fact]:
    if fit["deviance"] is None:
        return
    family = query.distribution
    intervals = "Wald intervals with t quantiles" if family.has_dispersion else "Wald intervals"
    yield "Standard errors", f"{describe_errors(result, query, analysis.k)}; {intervals}"
    yield "Deviance", f"{number(fit['deviance'], 5)} on {fit['df_residual']:,} degrees of freedom"
    yield "Null deviance", f"{number(fit['null_deviance'], 5)} on {fit['df_null']:,} degrees of freedom"
    yield "AIC", fixed(fit["aic"], 1)
    if family.is_linear:
        yield "Residual SD", number(fit["sigma"], 4)
        yield "R-squared", fixed(fit["r_squared"], 3)
    elif family.has_dispersion:
        yield "Dispersion", number(fit["dispersion"], 4)
    elif fit.get("theta") is not None:
        yield "Theta", f"{number(fit['theta'], 4)} (SE {number(fit['theta_std_error'])})"


def _warnings(fit: Result, plan: Plan, query: Glm) -> Iterator[str]:
    family = query.distribution
    column = plan.column(query.outcome)
    is_number = not has_event(plan, query) and column.r_class is None
    if family.is_count and is_number and set(level_numbers(column.levels)) == {1, 2}:
        yield (
            f"{query.outcome} has only the values 1 and 2, which are fitted as counts, as in R. If they are codes and "
            f"2 is the event, write the outcome as {comparison(query.outcome, '2')}."
        )
    if fit["deviance"] is None:
        return
    if family.is_linear and fit["null_deviance"] is not None and fit["deviance"] <= _EXACT * fit["null_deviance"]:
        yield "The terms determine the outcome exactly, so the standard errors are rounding errors."
    if family.has_theta:
        if fit["theta"] is None:
            yield "The counts are not overdispersed, so theta is infinite, and this is the Poisson model's fit."
    elif family.is_count and not family.has_dispersion and not fit["robust"]:
        if _models_risk(plan, query):
            yield "The outcome has two values, so these intervals are too wide. Add --robust."
        elif fit.get("overdispersed") and "pearson_dispersion" in fit:
            yield (
                f"The counts are overdispersed (Pearson dispersion {fixed(fit['pearson_dispersion'], 1)}), so these "
                "intervals are too narrow. Add --robust, or use --family quasipoisson or negative-binomial."
            )
        elif fit.get("overdispersed") or fit["deviance"] > _OVERDISPERSED * fit["df_residual"]:
            yield "The counts are overdispersed, so these intervals are too narrow. Add --robust."
