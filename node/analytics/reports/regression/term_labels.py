"""Names a model's coefficients for a figure, with the labels and units of the plan."""

import re
from dataclasses import replace

from node.analytics.reports.inputs import Analysis, Plan, Result
from node.analytics.reports.report import Forest
from node.analytics.spec.names import quote
from node.analytics.spec.regression import Regression, Variable, term_label


def coefficient_labels(result: Result, analysis: Analysis) -> dict[str, str]:
    """Each coefficient's label by its name, such as `Age (years) x Sex: male` for `age:sexmale`."""
    query = analysis.query
    assert isinstance(query, Regression)
    terms = {term_label(term): term for term in query.terms}
    labels = {}
    for coefficient in result["terms"]:
        name = coefficient["name"]
        variables = terms.get(coefficient["term"], ())
        match = re.fullmatch(":".join(f"{re.escape(each.label)}(.*?)" for each in variables), name)
        levels = zip(variables, match.groups() if match else (), strict=False)
        parts = [_variable_label(each, analysis.plan) + (level and f": {level}") for each, level in levels]
        labels[name] = " \N{MULTIPLICATION SIGN} ".join(parts) or name
    return labels


def label_forest(forest: Forest, result: Result, analysis: Analysis) -> Forest:
    """Put the plan's labels in a forest, whose rows are `TERM: LEVEL` for a factor, or else a coefficient's name."""
    query = analysis.query
    assert isinstance(query, Regression)
    labels = coefficient_labels(result, analysis)
    factors = {f"{each.label}: ": f"{_variable_label(each, analysis.plan)}: " for each in query.variables}

    def relabel(text: str) -> str:
        known = (label + text.removeprefix(start) for start, label in factors.items() if text.startswith(start))
        return labels.get(text) or next(known, text)

    return replace(forest, estimates=tuple(replace(each, label=relabel(each.label)) for each in forest.estimates))


def _variable_label(variable: Variable, plan: Plan) -> str:
    name = variable.column
    if variable.label in (quote(name), f"factor({quote(name)})"):
        return plan.label(name)
    templates = {"log": "{}, log", "sqrt": "{}, square root", "square": "{}, squared", "cube": "{}, cubed"}
    if variable.transform in templates and plan.label(name) != name:
        return templates[variable.transform].format(plan.label(name))
    return variable.label
