"""The report of a Cox model."""

from dataclasses import replace

from scipy import special

from node.analytics.reports.format1 import cox
from node.analytics.reports.format1.numbers import fixed, p_value
from node.analytics.reports.format1.regression import describe_event, finite
from node.analytics.reports.format1.report import Report
from node.analytics.reports.format4.inputs import Analysis, Cox, Result
from node.analytics.reports.format4.proportional_hazards import with_ph_test
from node.analytics.reports.format4.regression import describe_errors, extend_report, for_format1, is_robust, rank


def report(result: Result, analysis: Analysis) -> Report:
    """Format 1's report, with the AIC and what the options add. With robust errors, the model's test is Wald's."""
    query = analysis.query
    assert isinstance(query, Cox)
    base = cox.report(for_format1(result), analysis)
    facts, warnings, df, fitted = dict(base.facts), base.warnings, rank(result), base.json["log_likelihood"]
    json: Result = {"rank": df, "aic": None if fitted is None else 2 * (df - fitted), "likelihood_ratio": None}
    if result["events"] is None and not analysis.is_guarded:
        facts["Event"] = f"{describe_event(analysis.plan, query)}; the events or the others are fewer than {analysis.k}"
    facts.pop("Likelihood-ratio test", None)
    if is_robust(result, query):
        facts["Standard errors"] = describe_errors(result, analysis)
        label, key, statistic = "Wald test", "wald", finite(result["wald"])
        if query.start is not None and query.cluster is None:
            warnings += ("These errors treat each row as another person. If rows repeat, add cluster(id).",)
    else:
        label, key = "Likelihood-ratio test", "likelihood_ratio"
        statistic = (base.json[key] or {}).get("statistic")
    if statistic is not None:
        p = finite(special.chdtrc(df, statistic))
        json[key] = {"statistic": statistic, "df": df, "p": p}
        facts[label] = f"{fixed(statistic, 2)} on {df} df, " + f"p = {p_value(p)}".replace("= <", "< ")
    base = replace(base, facts=tuple(facts.items()), warnings=warnings, json=base.json | json)
    return with_ph_test(extend_report(base, result, analysis, cox._STYLE.divergence), result)
