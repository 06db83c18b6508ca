"""The report of a generalized linear model."""

import math

from node.analytics.reports.format1.inputs import Analysis, Glm, Result, comparison
from node.analytics.reports.format1.levels import declared_levels, has_event, level_numbers
from node.analytics.reports.format1.numbers import fixed, number
from node.analytics.reports.format1.regression import Style, describe_event, finite, model_report
from node.analytics.reports.format1.report import Report

_EXACT = 1e-20
_OVERDISPERSED = 2
"""The deviance per degree of freedom above which a Poisson model's standard errors are clearly too small."""


def report(result: Result, analysis: Analysis) -> Report:
    """Coefficients with Wald intervals, which use the t distribution for a gaussian model."""
    query, plan = analysis.query, analysis.plan
    assert isinstance(query, Glm)
    name = query.response.column
    deviance, null, aic = (finite(result[key]) for key in ("deviance", "null_deviance", "aic"))
    df, df_null = int(result["df_residual"]), int(result["df_null"])
    events = None if result["events"] is None else int(result["events"])
    is_binary = len(declared_levels(plan, name)) == 2 or query.event_level is not None
    json = {"family": query.family, "robust": query.robust, "events": events, "deviance": deviance}
    json |= {"df_residual": df, "null_deviance": null, "df_null": df_null, "aic": aic}

    facts, warnings = [], []
    if has_event(plan, query):
        facts.append(("Outcome", describe_event(plan, query) + ("" if events is None else f", in {events:,} rows")))
    elif query.family == "poisson" and set(level_numbers(declared_levels(plan, name))) == {1, 2}:
        warnings.append(
            f"{name} has only the values 1 and 2, which are fitted as counts, as in R. If they are codes and 2 is the "
            f"event, write the outcome as {comparison(name, '2')}."
        )
    if deviance is not None:
        errors = "robust (HC0 sandwich)" if query.robust else "model-based"
        facts += [
            ("Standard errors", f"{errors}; Wald intervals{' with t quantiles' * (query.family == 'gaussian')}"),
            ("Deviance", f"{number(deviance, 5)} on {df:,} degrees of freedom"),
            ("Null deviance", f"{number(null, 5)} on {df_null:,} degrees of freedom"),
            ("AIC", fixed(aic, 1)),
        ]
        if query.family == "gaussian":
            sigma, explained = math.sqrt(deviance / df), finite(1 - deviance / null) if null else None
            facts += [("Residual SD", number(sigma, 4)), ("R-squared", fixed(explained, 3))]
            json |= {"sigma": sigma, "r_squared": explained}
            if null is not None and deviance <= _EXACT * null:
                warnings.append("The terms determine the outcome exactly, so the standard errors are rounding errors.")
        elif query.family == "poisson" and not query.robust:
            if is_binary and query.exposure is None:
                warnings.append("The outcome has two values, so these intervals are too wide. Add --robust.")
            elif deviance > _OVERDISPERSED * df:
                warnings.append("The counts are overdispersed, so these intervals are too narrow. Add --robust.")
    ratio = "Risk ratio" if is_binary and query.exposure is None else "Rate ratio"
    style = {
        "gaussian": Style("Linear regression", None, "", df),
        "binomial": Style(
            "Logistic regression", "Odds ratio", "Some values predict the outcome perfectly (separation)."
        ),
        "poisson": Style("Poisson regression", ratio, "A group has only counts of 0 (separation)."),
    }[query.family]
    return model_report(result, query, plan, style, facts, json, warnings)
