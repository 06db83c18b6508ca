"""The report of a generalized linear model."""

from dataclasses import replace

from node.analytics.reports.format1 import glm
from node.analytics.reports.format1.regression import describe_event
from node.analytics.reports.format1.report import Report
from node.analytics.reports.format4.inputs import Analysis, Glm, Result
from node.analytics.reports.format4.regression import describe_errors, extend_report, for_format1, is_robust, rank

_DIVERGENCE = {
    "binomial": "Some values predict the outcome perfectly (separation).",
    "poisson": "A group has only counts of 0 (separation).",
}


def report(result: Result, analysis: Analysis) -> Report:
    """Format 1's report, with the log-likelihood and what the options add."""
    query = analysis.query
    assert isinstance(query, Glm)
    is_linear = query.family == "gaussian"
    plain = replace(analysis, query=query.model_copy(update={"robust": is_robust(result, query)}))
    base = glm.report(for_format1(result), plain)
    facts = dict(base.facts)
    if analysis.plan.columns[query.outcome].r_class:
        facts = {"Outcome": describe_event(analysis.plan, query)} | facts
    if "Standard errors" in facts:
        facts["Standard errors"] = f"{describe_errors(result, analysis)};{facts['Standard errors'].partition(';')[2]}"
    if query.family == "binomial" and result["events"] is None:
        facts["Outcome"] += f"; one class has fewer than {analysis.k} rows"
    aic, sigma = base.json["aic"], base.json.get("sigma")
    json = {
        "rank": rank(result),
        "log_likelihood": None if aic is None else rank(result) + is_linear - aic / 2,
        "dispersion": 1.0 if not is_linear else None if sigma is None else sigma * sigma,
    }
    base = replace(base, facts=tuple(facts.items()), json=base.json | json)
    return extend_report(base, result, analysis, _DIVERGENCE.get(query.family, ""))
