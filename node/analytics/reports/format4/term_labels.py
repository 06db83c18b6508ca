"""Names a model's coefficients for a figure, with the labels and units of the plan."""

import re
from dataclasses import replace

from node.analytics.reports.format1.inputs import Variable, quote
from node.analytics.reports.format1.report import Forest
from node.analytics.reports.format4.inputs import Analysis, Cox, Glm, Plan, Result


def coefficient_labels(result: Result, analysis: Analysis) -> dict[str, str]:
    """Each coefficient's label by its name, such as `Age (years) x Sex: male` for `age:sexmale`."""
    query = analysis.query
    assert isinstance(query, Glm | Cox)
    terms = dict(zip(query.term_labels, query.terms, strict=True))
    labels = {}
    for coefficient in result["terms"]:
        name, variables = coefficient["name"], terms.get(coefficient["term"], ())
        match = re.fullmatch(":".join(f"{re.escape(each.label)}(.*?)" for each in variables), name)
        levels = zip(variables, match.groups() if match else (), strict=False)
        parts = [_variable_label(each, analysis.plan) + (level and f": {level}") for each, level in levels]
        labels[name] = " \N{MULTIPLICATION SIGN} ".join(parts) or name
    return labels


def label_forest(forest: Forest, result: Result, analysis: Analysis) -> Forest:
    """Relabel format 1's forest, whose rows are `TERM: LEVEL` for a factor, or else a coefficient's name."""
    query = analysis.query
    assert isinstance(query, Glm | Cox)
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
