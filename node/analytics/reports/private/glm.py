"""The report of a private linear or logistic model."""

import math
from collections.abc import Iterator
from typing import Final

from scipy import special

from node.analytics.reports.glm import glm_style
from node.analytics.reports.inputs import Analysis, Result
from node.analytics.reports.numbers import finite, number, percent, stable
from node.analytics.reports.private.noise import (
    NOISE_HEADING,
    noise_fact,
    noise_share,
    noise_warnings,
    share_cell,
)
from node.analytics.reports.regression.anova import wald_cells
from node.analytics.reports.regression.coefficients import (
    Style,
    coefficient_table,
    forest_plot,
    infer,
    reference_facts,
    reference_levels,
    with_covariance,
)
from node.analytics.reports.regression.term_labels import label_forest
from node.analytics.reports.regression.variables import describe_event, has_event, trend_warnings
from node.analytics.reports.report import Fact, Report, Table
from node.analytics.spec.regression import Glm

_LOW_WEIGHT: Final = 0.6
_UNNOTICED_SHARE: Final = 0.005
"""A warning appears if this share of the rows could hide beyond the limit on residuals."""
_PROBLEMS: Final = {
    "swamped": "No estimate (NA) for {}: noise swamps the information about them. A level may be rare or empty, "
    "terms may be collinear, or a range may be far too wide. Merge or remove levels, choose a frequent reference with "
    "--ref, or use a larger --spend.",
    "diverging": "No estimate (NA) for {}: the fit had not converged by its last round. Some values may predict the "
    "outcome perfectly. Remove the term, or merge its levels.",
}


def report(result: Result, analysis: Analysis) -> Report:
    """Coefficients with Wald intervals, whose variance is the sandwich estimate plus that of the noise."""
    query = analysis.query
    assert isinstance(query, Glm)
    style = glm_style(analysis.plan, query)
    terms, contrasts = ([_with_noise(each, style) for each in result[key]] for key in ("terms", "contrasts"))
    references = reference_levels(result)
    shares = [term["noise_share"] for term in terms]
    forest = forest_plot(result, terms, style)
    diverging = [term["name"] for term in terms if term["problem"] == "diverging"]
    json = {
        "formula": query.formula,
        "family": query.family,
        "terms": terms,
        "references": references,
        "converged": not diverging and any(term["estimate"] is not None for term in terms),
        "diverging": diverging,
        "possibly_infinite": list(map(str, result["possibly_infinite"])),
        "pulled": list(map(str, result["pulled"])),
        "robust": True,
        "nobs": round(result["units"]),
        "df_residual": None,
        "rank": sum(term["estimate"] is not None for term in terms),
        **{key: finite(result[key]) for key in ("mean_weight", "residual_limit", "unnoticed_residuals")},
    }
    base = Report(
        title=f"{style.title}: {query.formula}",
        tables=(_table("Coefficients", "Term", terms, style),),
        facts=(*_facts(result, json, analysis, query), noise_fact(shares)),
        warnings=(
            *_warnings(result, [*terms, *contrasts]),
            *_biases(json, analysis),
            *noise_warnings(shares),
            *trend_warnings(analysis.plan, query),
        ),
        figure=forest and label_forest(forest, result, analysis),
        json=json,
    )
    if contrasts:
        table = _table("Contrasts", "Contrast", contrasts, style)
        base = base.extended(tables=[table], json={"contrasts": contrasts})
    if "anova" in result:
        base = _add_tests(base, result)
    return with_covariance(base, result)


def _with_noise(term: Result, style: Style) -> Result:
    inferred = infer(term, style)
    noise = finite(term["noise_std_error"])
    share = noise_share(inferred["std_error"], noise)
    return inferred | {"noise_std_error": noise, "noise_share": share, "problem": term["problem"]}


def _table(title: str, heading: str, terms: list[Result], style: Style) -> Table:
    table = coefficient_table(title, heading, terms, style)
    rows = tuple((*row, share_cell(term["noise_share"])) for row, term in zip(table.rows, terms, strict=True))
    return Table(title, (*table.header, NOISE_HEADING), rows)


def _facts(result: Result, json: Result, analysis: Analysis, query: Glm) -> Iterator[Fact]:
    has_persons = analysis.plan.unit is not None
    yield "Persons used" if has_persons else "Rows used", f"about {json['nobs']:,}"
    yield from reference_facts(result)
    if has_event(analysis.plan, query):
        yield "Outcome", describe_event(analysis.plan, query)
    persons = "; conservative if a person's rows differ" if has_persons else ""
    yield "Standard errors", f"robust (sandwich), plus the noise; Wald intervals{persons}"
    yield (
        "Weights",
        f"rows with unusual covariates count less (mean weight about {percent(json['mean_weight'], 0)}). If the "
        "model is misspecified, the intervals are for this weighted fit, which can differ from the ordinary one",
    )
    if json["residual_limit"] is not None:
        count = math.ceil(stable(json["unnoticed_residuals"]))
        hidden = f"; up to about {count:,} of them could go unnoticed" if count else ""
        yield "Residuals", f"limited to about ±{number(json['residual_limit'], 2)}, so larger ones count less{hidden}"
    variables = (query.response, *query.variables)
    if partial := [each.label for each in variables if each.transform in ("log", "sqrt")]:
        yield "Left out", f"any rows in which {' or '.join(partial)} is undefined"


def _warnings(result: Result, estimates: list[Result]) -> Iterator[str]:
    for problem, text in _PROBLEMS.items():
        if names := [each["name"] for each in estimates if each["problem"] == problem]:
            yield text.format(", ".join(names))
    if result["is_outcome_rare"]:
        yield (
            "One class of the outcome is too rare to tell from noise, so these estimates and intervals are "
            "unreliable. Use a larger --spend, a more frequent outcome, or an exact study."
        )
    if result["possibly_infinite"]:
        yield (
            f"The effect of {', '.join(result['possibly_infinite'])} may be far stronger than its interval shows: with "
            "this much noise, the fit cannot rule out that some values predict the outcome perfectly (separation)."
        )
    if result["mean_weight"] is not None and stable(result["mean_weight"]) < _LOW_WEIGHT:
        yield (
            "Much of the rows' weight was lost, so the fit may describe only some of them. The causes are extreme "
            "values, an outcome that is almost determined, and too little budget for this many terms."
        )


def _biases(json: Result, analysis: Analysis) -> Iterator[str]:
    """The reasons why an interval may not hold the ordinary estimate."""
    if json["pulled"]:
        yield (
            "The downweighted rows disagree with this fit, so the ordinary estimates (R's lm or glm) may be outside "
            f"these intervals, above all for {', '.join(json['pulled'])}. Take the log() of skewed columns, add a "
            "missing term, or use a larger --spend."
        )
    if json["rank"] and stable(json["unnoticed_residuals"]) > _UNNOTICED_SHARE * json["nobs"]:
        count = math.ceil(stable(json["unnoticed_residuals"]))
        units = "rows" if analysis.plan.unit is None else "persons"
        yield (
            f"Noise could hide about {count:,} of the {json['nobs']:,} {units} "
            f"with residuals beyond ±{number(json['residual_limit'], 2)}. If the outcome has such outliers, the "
            "ordinary estimates (R's lm) may be outside these intervals, above all the intercept. Take the log() of "
            "a skewed outcome, or use a larger --spend."
        )


def _add_tests(base: Report, result: Result) -> Report:
    tests: list[Result] = []
    for each in result["anova"]:
        df = int(each["df"])
        wald = finite(each["wald"])
        p = None if wald is None else finite(special.chdtrc(df, wald))
        tests.append(
            {"term": str(each["term"]), "df": df, "wald": wald, "wald_p": p} | dict.fromkeys(("lr_df", "lr", "lr_p"))
        )
    table = Table("Tests of terms", ("Term", "df", "Wald chi-square", "Wald p"), tuple(map(wald_cells, tests)))
    return base.extended(
        tables=[table],
        facts=[("Tests of terms", "each term given all the others")],
        json={"anova": tests, "anova_statistic": "chisq"},
    )
