"""The report of a Cox model."""

from scipy import special

from node.analytics.reports.format1.inputs import SITE, Analysis, Cox, Result
from node.analytics.reports.format1.numbers import fixed, p_value
from node.analytics.reports.format1.regression import Style, describe_event, finite, model_report
from node.analytics.reports.format1.report import Report

_STYLE = Style(
    "Cox regression", "Hazard ratio", "A group has no events, or a term predicts their order (monotone likelihood)."
)


def report(result: Result, analysis: Analysis) -> Report:
    """Hazard ratios with Wald intervals, and the likelihood-ratio test."""
    query = analysis.query
    assert isinstance(query, Cox)
    events = None if result["events"] is None else int(result["events"])
    fitted, null = finite(result["log_likelihood"]), finite(result["null_log_likelihood"])
    count = f"all but fewer than {analysis.k}" if events is None else f"{events:,}"
    facts = [
        ("Event", f"{describe_event(analysis.plan, query)}, in {count} rows"),
        ("Strata", ", ".join([SITE, *query.strata])),
        ("Ties", query.ties.capitalize()),
    ]
    test = None
    if fitted is not None and null is not None:
        statistic, df = max(2 * (fitted - null), 0.0), sum(term["estimate"] is not None for term in result["terms"])
        p = finite(special.chdtrc(df, statistic))
        test = {"statistic": finite(statistic), "df": df, "p": p}
        relation = f"p = {p_value(p)}".replace("= <", "< ")
        facts.append(("Likelihood-ratio test", f"{fixed(statistic, 2)} on {df} df, {relation}"))
    json: Result = {"ties": query.ties, "strata": [SITE, *query.strata], "events": events}
    json |= {"log_likelihood": fitted, "null_log_likelihood": null, "likelihood_ratio": test}
    return model_report(result, query, analysis.plan, _STYLE, facts, json, [])
