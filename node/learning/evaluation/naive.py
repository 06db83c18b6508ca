"""Compares a model with rules that need no training, on the same rows.

A forecast competes with the best naive rule of each kind, which sees the same labels as the model. Any other model
competes with the training mean.
"""

import math
from collections.abc import Callable, Mapping
from dataclasses import asdict, replace
from typing import Final

import numpy as np

from node.learning.backends import backend_for
from node.learning.backends.interface import Model
from node.learning.data.arrays import Floats, Indices
from node.learning.data.history.features import at_step, lead_of
from node.learning.data.history.rules import best_rules, candidate_rules
from node.learning.data.history.series import Series
from node.learning.data.rows import Rows, untransformed
from node.learning.evaluation.reports import RULE_TITLES, NaiveComparison, NaiveMetric, NaiveRule, RuleScores
from node.learning.evaluation.series.periods import in_groups, times_of
from node.learning.metrics.labelled import LabelledOutputs
from node.learning.spec.columns import Numeric
from node.learning.spec.forest_codec import decode_forest
from node.learning.spec.history import Rule, RuleName
from node.learning.spec.recipe import Recipe
from node.learning.spec.spans import kind_of, length_of, span_of

_RULES: Final[dict[RuleName, NaiveRule]] = {"last": "last_value", "seasonal": "seasonal", "mean": "rolling_mean"}
_METRICS: Final[tuple[NaiveMetric, ...]] = ("r_squared", "mean_error", "auc")


def has_naive_rules(recipe: Recipe) -> bool:
    """Whether the recipe is a regression on a table, or a classifier of a series."""
    if recipe.uses_load_data:
        return False
    return isinstance(recipe.label, Numeric) or (recipe.is_classification and bool(recipe.series_fields))


def compare_with_naive(
    model: Model, rows: Rows, scored: Indices, training: Indices | None, note: Callable[[str], None] | None = None
) -> NaiveComparison | None:
    """Score the model and the rules on the `scored` rows. All `rows` serve as history.

    `training` is None unless some of the rows trained the model. Returns None if no rule applies. `note` is told in
    how many groups a forecast of a number loses, which the pooled metrics can hide.
    """
    recipe = model[0].recipe
    if not has_naive_rules(recipe) or rows.labels is None:
        return None
    values = _in_units(recipe, rows.labels)
    if recipe.horizon is None:
        name, mean = _mean_rule(model, values, scored, training)
        scores = _compare(model, rows.part(scored), {name: np.full(len(scored), mean)})
    else:
        scores = _compare_forecasts(model, rows, values, scored, note)
    if scores is None:
        return None
    comparison = NaiveComparison(**asdict(scores))
    if recipe.last_step is None or recipe.last_step == 1:
        return comparison
    first = _compare_forecasts(model, at_step(recipe, rows, 1), values, scored)
    last = _compare_forecasts(model, at_step(recipe, rows, recipe.last_step), values, scored)
    return replace(comparison, first_step=first, last_step=last)


def _compare_forecasts(
    model: Model, rows: Rows, values: Floats, scored: Indices, note: Callable[[str], None] | None = None
) -> RuleScores | None:
    recipe = model[0].recipe
    assert recipe.history is not None, "a forecast has a step"
    # The mean of a label with two classes is a probability.
    step, is_number = recipe.history.step, len(recipe.classes) <= 2
    cycles = [one.spans[0] for one in recipe.derived if (one.source, one.summary) == (recipe.label_name, "lag")]
    candidates = list(candidate_rules(step, cycles, is_number=is_number))
    if recipe.naive is not None:
        candidates.append(recipe.naive)
    timeline, lead, positions = times_of(rows), lead_of(recipe, rows), scored
    if rows.log is not None and rows.label_history is not None and isinstance(lead, np.ndarray):
        # The rows that are not examples are history too.
        kept = rows.select_kept(np.arange(rows.log.count))
        timeline, values, positions = times_of(rows.log), _in_units(recipe, rows.label_history), kept[scored]
        leads = np.full(rows.log.count, length_of(step))
        leads[kept] = lead
        lead = leads
    best = best_rules(Series(timeline, step), candidates, values, lead, positions, is_number=is_number)
    if not best:
        return None
    scores = _compare(model, rows.part(scored), {_RULES[one.rule.rule]: one.forecasts for one in best}, note)
    spans = {one.rule.rule: _span_text(recipe, one.rule) for one in best}
    return scores and replace(scores, season=spans.get("seasonal", ""), window=spans.get("mean", ""))


def _in_units(recipe: Recipe, labels: Floats) -> Floats:
    return untransformed(recipe.label, labels) if isinstance(recipe.label, Numeric) else labels


def _span_text(recipe: Recipe, rule: Rule) -> str:
    """With a fixed horizon, a season always counts as its least multiple that reaches it."""
    if rule.rule != "seasonal" or rule.span is None or recipe.horizon is None or recipe.last_step is not None:
        return str(rule.span)
    season = length_of(rule.span)
    return str(span_of(math.ceil(length_of(recipe.horizon) / season) * season, kind_of(rule.span)))


def _mean_rule(model: Model, values: Floats, scored: Indices, training: Indices | None) -> tuple[NaiveRule, float]:
    preprocessing, parameters = model
    recipe = preprocessing.recipe
    if not isinstance(recipe.label, Numeric):
        return "training_mean", 0  # All constants have the same AUC.
    if training is not None and len(training):
        return "training_mean", float(values[training].mean())
    if recipe.privacy is not None or recipe.label.transform != "none":
        return "scored_mean", float(values[scored].mean())  # Such a model doesn't record its label's mean.
    if recipe.family.sums_histograms:
        return "training_mean", decode_forest(parameters).base[0]
    return "training_mean", preprocessing.numeric[recipe.label.name].mean


def _compare(
    model: Model, rows: Rows, rules: Mapping[NaiveRule, Floats], note: Callable[[str], None] | None = None
) -> RuleScores | None:
    recipe = model[0].recipe
    common = np.flatnonzero(~np.isnan(np.array(list(rules.values()))).any(axis=0))
    if not len(common):
        return None
    outputs = backend_for(recipe).outputs(model, rows.part(common))
    if not (own := _metrics(recipe, outputs)):
        return None
    scores = {}
    for name, values in rules.items():
        predicted: np.ndarray = values[common]
        if len(recipe.classes) == 2:
            predicted = np.stack([1 - predicted, predicted], axis=1)
        elif recipe.classes:
            predicted = np.eye(len(recipe.classes))[predicted.astype(np.int64)]
        scores[name] = _metrics(recipe, replace(outputs, predictions=predicted))
    metric = next((name for name in own if name == recipe.selected_metric), next(iter(own)))
    if note is not None:
        for name, values in rules.items():
            if where := _where_worse(recipe, rows.part(common), outputs.predictions, values[common], metric):
                note(f"the model loses to the {RULE_TITLES[name]}{where}")
    return RuleScores(len(common), metric, own, scores)


def _where_worse(recipe: Recipe, rows: Rows, own: Floats, naive: Floats, metric: NaiveMetric) -> str:
    """A phrase for the groups in which a forecast of a number has a larger error than a rule, if there are any."""
    timeline = times_of(rows)
    if not isinstance(recipe.label, Numeric) or rows.labels is None or len(timeline.ids) < 2:
        return ""
    actual = untransformed(recipe.label, rows.labels)
    loss = np.abs if metric == "mean_error" else np.square
    excess = np.bincount(timeline.groups, loss(own - actual) - loss(naive - actual))
    groups = np.flatnonzero(excess > 0)
    return in_groups(recipe, timeline, groups, shows_ids=False) if len(groups) else ""


def _metrics(recipe: Recipe, outputs: LabelledOutputs) -> dict[NaiveMetric, float]:
    evaluation = outputs.evaluate(recipe)
    values = {name: evaluation.value_of(name) for name in _METRICS}
    return {name: value for name, value in values.items() if value is not None and math.isfinite(value)}
