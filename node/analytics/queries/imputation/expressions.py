"""Chooses between imputing an expression and recomputing it from imputed inputs, and finds where that can bias.

See docs/internals/imputation.md#expressions.
"""

from collections.abc import Sequence
from typing import TypeAlias

import numpy as np

from node.analytics.queries.imputation.variables import Numeric, Variable, flags_by_name, scale_of
from node.analytics.spec.expressions.syntax import Node, parse_expression
from node.analytics.spec.imputation import with_recomputed_inputs
from node.analytics.spec.plan import Plan
from node.analytics.spec.regression import Regression
from node.analytics.sums.frame import Frame
from node.analytics.sums.procedure import Steps

Inputs: TypeAlias = dict[str, tuple[str, ...]]
"""Derived columns in the plan's order, each with the columns that it reads."""


def without_own_missing(inputs: Inputs) -> Steps[Inputs]:
    """A derived column that is missing where its inputs are not, as `ifelse(x > 500, NA, x)`, is imputed itself."""

    def has_own_missing(frame: Frame, name: str) -> bool:
        has_inputs = np.all([frame.present(each) for each in inputs[name]], axis=0)
        return bool((has_inputs & ~frame.present(name)).any())

    direct = yield from flags_by_name(list(inputs), has_own_missing)
    return {name: own for name, own in inputs.items() if name not in direct}


def prefer_direct(plan: Plan, query: Regression, inputs: Inputs) -> Steps[tuple[list[str], Inputs]]:
    """Impute each nonlinear expression itself if its incomplete inputs enter the model in no other way.

    Returns the columns that are still used, and those of `inputs` that are still recomputed.
    """
    used = with_recomputed_inputs(query.columns, inputs)
    if not inputs:
        return used, inputs
    incomplete = yield from flags_by_name(used, lambda frame, name: not frame.present(name).all())

    def differs_in_missing(frame: Frame, name: str) -> bool:
        sources = (source for source in _sources(name, inputs) if source in incomplete)
        return any((frame.present(source) != frame.present(name)).any() for source in sources)

    # Such an expression need not be missing at random: TRUE | NA is TRUE, and one input can explain another's absence.
    unsuited = yield from flags_by_name(list(inputs), differs_in_missing)
    recomputed = dict(inputs)
    for name in reversed(inputs):
        is_linear = _is_linear(parse_expression(plan.columns[name].expression)) and scale_of(query, name) == "none"
        if is_linear or name in unsuited:
            continue
        others = {other: own for other, own in recomputed.items() if other != name}
        shared = set(_sources(name, inputs)).intersection(with_recomputed_inputs(query.columns, others))
        if shared.isdisjoint(incomplete):
            recomputed = others
    needed = with_recomputed_inputs(query.columns, recomputed)
    # A complete input can explain why values are missing, so it stays a predictor.
    return [name for name in used if name in needed or name not in incomplete], recomputed


def nonlinear_terms(plan: Plan, query: Regression, recomputed: Inputs, variables: Sequence[Variable]) -> list[str]:
    """What the model computes from imputed numbers, other than linear functions on the scale of their draws."""
    scales = {each.name: each.scale for each in variables if isinstance(each, Numeric) and each.missing}
    labels = []
    for name in with_recomputed_inputs(query.model_copy(update={"auxiliary": ()}).columns, recomputed):
        drawn = {scales[source] for source in _sources(name, recomputed) if source in scales}
        if drawn and not (drawn == {"none"} and _is_linear(parse_expression(plan.columns[name].expression))):
            labels.append(name)
    for each in (*query.responses, *query.variables):
        is_drawn = not scales.keys().isdisjoint(with_recomputed_inputs([each.column], recomputed))
        if is_drawn and each.transform in ("none", "log", "sqrt") and each.transform != scales.get(each.column, "none"):
            labels.append(each.label)
    return list(dict.fromkeys(labels))


def _sources(name: str, inputs: Inputs) -> list[str]:
    """The columns from which one is computed, directly or through others."""
    return with_recomputed_inputs(inputs.get(name, ()), inputs)


def _is_linear(node: Node) -> bool:
    if node.kind == "column" or not node.columns:
        return True
    if not all(map(_is_linear, node.operands)):
        return False
    if node.kind == "call":
        return node.is_call("", "I", "as.numeric")
    if node.name == "*":
        return not all(operand.columns for operand in node.operands)
    if node.name == "/":
        return not node.operands[-1].columns
    return node.name in ("+", "-")
