"""Compares a model with rules that need no training, on the same rows.

A forecast competes with the last known value and the seasonal naive forecast, which may use only labels that are at
least a horizon old. Any other model competes with the training mean.
"""

import math
from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Final

import numpy as np

from node.learning.backends import backend_for
from node.learning.backends.interface import Model
from node.learning.data.arrays import Floats, Indices
from node.learning.data.history.series import Series
from node.learning.data.rows import Rows, untransformed
from node.learning.evaluation.reports import RULE_TITLES, NaiveComparison, NaiveMetric, NaiveRule
from node.learning.evaluation.series.periods import in_groups, times_of
from node.learning.metrics.labelled import LabelledOutputs
from node.learning.spec.columns import Numeric
from node.learning.spec.forest_codec import decode_forest
from node.learning.spec.recipe import Recipe
from node.learning.spec.spans import Span, SpanKind, kind_of, length_of, span_of

_SEASONS: Final[dict[SpanKind, tuple[Span, ...]]] = {"seconds": ("1d", "7d", "52w"), "months": ("1y",)}
_COVERAGE_MIN: Final = 0.5
"""A season must predict this share of the rows. The last known value stands in for the others."""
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
    values = rows.labels
    if isinstance(recipe.label, Numeric):
        values = untransformed(recipe.label, values)
    if recipe.horizon is None:
        name, mean = _mean_rule(model, values, scored, training)
        return _compare(model, rows.part(scored), {name: np.full(len(scored), mean)})
    assert recipe.history is not None, "a forecast has a step"
    series = Series(times_of(rows), recipe.history.step)
    is_code = bool(recipe.classes)
    rules: dict[NaiveRule, Floats] = {"last_value": series.last(values, recipe.horizon, is_code=is_code)[scored]}
    lagged = {
        lag: series.lag(values, lag, recipe.horizon, is_code=is_code)[scored]
        for lag in _seasonal_lags(recipe, recipe.horizon)
    }
    season = _best_season(recipe, lagged, values[scored])
    if season is not None:
        # Dropping the rows after a gap would hide how the model does there.
        rules["seasonal"] = np.where(np.isnan(lagged[season]), rules["last_value"], lagged[season])
    comparison = _compare(model, rows.part(scored), rules, note)
    if comparison is None or season is None:
        return comparison
    return replace(comparison, season=str(season))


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


def _seasonal_lags(recipe: Recipe, horizon: Span) -> list[Span]:
    """For each season, its least multiple that reaches the horizon. A counter's seasons are the lags of its label."""
    assert recipe.history is not None, "a forecast has a step"
    kind = kind_of(horizon)
    label_lags = [one.spans[0] for one in recipe.derived if (one.source, one.summary) == (recipe.label_name, "lag")]
    lengths = map(length_of, _SEASONS.get(kind, label_lags))
    seasons = [length for length in lengths if length > length_of(recipe.history.step)]
    return [span_of(math.ceil(length_of(horizon) / season) * season, kind) for season in seasons]


def _best_season(recipe: Recipe, lagged: Mapping[Span, Floats], actual: Floats) -> Span | None:
    """The lag that is hardest to beat."""
    losses = {}
    for lag, predicted in lagged.items():
        errors = (predicted - actual)[~np.isnan(predicted)]
        if len(errors) >= _COVERAGE_MIN * len(actual):
            losses[lag] = float(np.mean(errors != 0 if recipe.is_classification else np.square(errors)))
    return min(losses, key=losses.__getitem__, default=None)


def _compare(
    model: Model, rows: Rows, rules: Mapping[NaiveRule, Floats], note: Callable[[str], None] | None = None
) -> NaiveComparison | None:
    recipe = model[0].recipe
    common = np.flatnonzero(~np.isnan(list(rules.values())).any(axis=0))
    if not len(common):
        return None
    outputs = backend_for(recipe).outputs(model, rows.part(common))
    if not (own := _metrics(recipe, outputs)):
        return None
    scores = {}
    for name, values in rules.items():
        predicted = values[common]
        if recipe.classes:
            predicted = np.eye(len(recipe.classes))[predicted.astype(np.int64)]
        scores[name] = _metrics(recipe, replace(outputs, predictions=predicted))
    metric = next((name for name in own if name == recipe.selected_metric), next(iter(own)))
    if note is not None:
        for name, values in rules.items():
            if where := _where_worse(recipe, rows.part(common), outputs.predictions, values[common], metric):
                note(f"the model loses to the {RULE_TITLES[name]}{where}")
    return NaiveComparison(len(common), metric, own, scores)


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
