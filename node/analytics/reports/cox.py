"""The report of a Cox model."""

from typing import Final

from scipy import special

from node.analytics.reports.inputs import Analysis, Result
from node.analytics.reports.numbers import count_cell, finite, fixed, number_cell, p_cell, p_text, text_cell
from node.analytics.reports.regression.coefficients import Style, reference_facts
from node.analytics.reports.regression.model import describe_errors, is_robust, model_report, rank
from node.analytics.reports.regression.variables import describe_event
from node.analytics.reports.report import Report, Table
from node.analytics.spec.plan import SITE
from node.analytics.spec.regression import Cox

_STYLE: Final = Style(
    "Cox regression", "Hazard ratio", "A group has no events, or a term predicts their order (monotone likelihood)."
)
_TESTS: Final = {"likelihood_ratio": "Likelihood-ratio test", "wald": "Wald test"}


def report(result: Result, analysis: Analysis) -> Report:
    """Hazard ratios with Wald intervals, and a test of the whole model."""
    query = analysis.query
    assert isinstance(query, Cox)
    fit = _fit(result, analysis, query)
    facts = [
        *reference_facts(result),
        ("Event", _describe_events(fit["events"], analysis, query)),
        ("Strata", ", ".join(fit["strata"])),
        ("Ties", query.ties.capitalize()),
    ]
    warnings = []
    if is_robust(result, query):
        facts.append(("Standard errors", describe_errors(result, query, analysis.k)))
        if query.start is not None and query.cluster is None and "identifiers" not in result:
            warnings.append("These errors treat each row as another person. If rows repeat, add cluster(id).")
    for key, label in _TESTS.items():
        if test := fit.get(key):
            facts.append((label, f"{fixed(test['statistic'], 2)} on {test['df']} df, {p_text(test['p'])}"))
    model = model_report(result, analysis, _STYLE, facts, fit, design_warnings=warnings)
    if query.concordance:
        model = _with_concordance(model, result.get("concordance"))
    return _with_ph_test(model, result["ph_test"]) if "ph_test" in result else model


def _fit(result: Result, analysis: Analysis, query: Cox) -> Result:
    """The JSON keys that describe the fit as a whole, as in R's `summary.coxph` and `AIC`."""
    fitted = finite(result["log_likelihood"])
    null = finite(result["null_log_likelihood"])
    df = rank(result)
    fit: Result = {
        "ties": query.ties,
        "strata": [SITE, *query.strata],
        "events": None if result["events"] is None else int(result["events"]),
        "log_likelihood": fitted,
        "null_log_likelihood": null,
        "likelihood_ratio": None,
    }
    if analysis.page_format >= 4:
        fit["rank"] = df
        fit["aic"] = None if fitted is None else 2 * (df - fitted)
    if is_robust(result, query):
        # The likelihood-ratio test assumes independent rows.
        if (wald := finite(result["wald"])) is not None:
            fit["wald"] = _test(wald, df)
    elif fitted is not None and null is not None:
        fit["likelihood_ratio"] = _test(max(2 * (fitted - null), 0.0), df)
    return fit


def _test(statistic: float, df: int) -> Result:
    return {"statistic": finite(statistic), "df": df, "p": finite(special.chdtrc(df, statistic))}


def _describe_events(events: int | None, analysis: Analysis, query: Cox) -> str:
    event = describe_event(analysis.plan, query)
    if events is not None:
        return f"{event}, in {events:,} rows"
    if analysis.is_guarded:
        return f"{event}, in all but fewer than {analysis.k} rows"
    return f"{event}; the events or the others are fewer than {analysis.k}"


def _with_concordance(model: Report, found: Result | None) -> Report:
    if found is None:
        return model.extended(facts=[("Concordance", "undefined")], json={"concordance": None})
    estimate = finite(found["estimate"])
    error = finite(found["std_error"])
    text = f"{fixed(estimate, 3)} (SE {fixed(error, 3)}), within strata"
    json = {"concordance": {"estimate": estimate, "std_error": error}}
    return model.extended(facts=[("Concordance", text)], json=json)


def _with_ph_test(model: Report, tests: list[Result] | None) -> Report:
    """Add the test of proportional hazards, R's `cox.zph(transform = "log")`."""
    warnings = []
    if tests is None:
        warnings.append(
            "There is no test of proportional hazards, because it uses log(time), and an event is at time 0 or before. "
            "Add a constant to the times in a derived column, or exclude those rows with --where."
        )
    records = []
    rows = []
    for test in tests or ():
        statistic = test["chi_square"]
        p = None if statistic is None else float(special.chdtrc(test["df"], statistic))
        records.append(test | {"p": p})
        rows.append((text_cell(test["term"]), number_cell(statistic), count_cell(test["df"]), p_cell(p)))
    if singular := [str(record["term"]) for record in records if record["p"] is None]:
        warnings.append(
            f"The test of proportional hazards is undefined for {', '.join(singular)}: the events are at too few "
            "times, a coefficient is infinite, or the columns are almost collinear."
        )
    table = Table("Test of proportional hazards, against log(time)", ("Term", "chi-square", "df", "p"), tuple(rows))
    return model.extended(tables=[table] if rows else [], warnings=warnings, json={"ph_test": records})
