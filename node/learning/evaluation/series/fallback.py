"""Replaces a forecast with its naive rule at the steps at which the rule is better.

The two are compared on the latest fifth of the log that is being forecast. In the log that a member approved, those are
its validation rows. So each member gets the answer for its own series, and nothing about them enters the model file.
If the model was trained on those rows, the comparison favours the model.

The losses are measured at the steps 1, 2, 4 and so on, and their difference is interpolated between those.
"""

from collections.abc import Callable
from dataclasses import replace
from typing import Final

import numpy as np

from node.base.messages import Message
from node.learning.backends import backend_for
from node.learning.backends.interface import Model
from node.learning.data.anchors import restored
from node.learning.data.arrays import Floats, Indices
from node.learning.data.history.features import at_step, steps_of
from node.learning.data.rows import Rows
from node.learning.data.split import periods
from node.learning.evaluation.series.periods import times_of
from node.learning.spec.history import Derived
from node.learning.spec.history_text import describe_rule
from node.learning.spec.recipe import Recipe
from node.learning.spec.split_rule import HOLDOUT_DIVISOR

COMPARED_ROWS_MIN: Final = 20
"""With fewer errors at a step, the model stays."""


def with_fallback(model: Model, log: Rows, rows: Rows, note: Callable[[str], None]) -> Rows:
    """Return some `rows` of a log, with the scale 0 at the steps that the rule wins. Raises `LearnerError`.

    A forecast is start + scale * output, so the model and its exports then give the rule's value.
    """
    recipe = model[0].recipe
    if not has_fallback(recipe):
        return rows
    assert recipe.naive is not None, "`fallback` needs it"
    assert log.label_history is not None, "a forecast reads the labels"
    latest = latest_labelled(log)
    steps = steps_of(recipe, rows)
    measured = _neighbours(measured_steps(recipe), steps)
    excess = []
    for step in measured:
        part = at_step(recipe, log, step).part(latest)
        excess.append(excess_loss(model, part, log.label_history[latest], forecasts_of(model, part)))
    uses_rule = np.interp(steps, measured, excess) > 0
    if not uses_rule.any():
        return rows
    note(
        Message.finding(
            "naive-rule-used",
            "{count:,} of {total:,} forecasts are those of the naive rule ({rule}), which beat the model at their "
            "steps in the latest fifth of this log",
            count=np.count_nonzero(uses_rule),
            total=rows.count,
            rule=describe_rule(recipe.naive),
        )
    )
    scale = Derived(recipe.label_name, "scale", ()).name
    return replace(rows, numeric={**rows.numeric, scale: np.where(uses_rule, 0.0, rows.numeric[scale])})


def has_fallback(recipe: Recipe) -> bool:
    """Whether predictions use the naive rule where it is better."""
    return recipe.history is not None and recipe.history.fallback


def excess_loss(model: Model, rows: Rows, actual: Floats, forecasts: Floats) -> float:
    """The mean loss of the `forecasts` minus that of the rule, or 0 if the rows are too few to tell."""
    recipe = model[0].recipe
    assert recipe.anchor is not None, "the model corrects a rule"
    has_start = ~rows.is_missing(recipe.anchor.name)
    if np.count_nonzero(has_start) < COMPARED_ROWS_MIN:
        return 0.0
    loss = np.abs if recipe.selected_metric == "mean_error" else np.square
    differences = loss(forecasts - actual) - loss(rule_forecasts(model, rows) - actual)
    return float(differences[has_start].mean())


def forecasts_of(model: Model, rows: Rows) -> Floats:
    """The model's own forecasts."""
    return np.asarray(backend_for(model[0].recipe).predict(model, rows, lambda _note: None), np.float64)


def rule_forecasts(model: Model, rows: Rows) -> Floats:
    """The forecasts of the rule that the model corrects."""
    return restored(model[0], rows, np.zeros(rows.count))


def latest_labelled(log: Rows) -> Indices:
    """The positions of the latest fifth of a log's labelled rows, which a job holds out."""
    assert log.label_history is not None, "a forecast reads the labels"
    labelled = np.flatnonzero(~np.isnan(log.label_history))
    latest: Indices = labelled[periods(times_of(log).times[labelled], HOLDOUT_DIVISOR) == 0]
    return latest


def measured_steps(recipe: Recipe) -> list[int]:
    """The powers of two up to the last step, and that step."""
    assert recipe.last_step is not None, "`naive` needs `every_step`"
    return sorted({*(1 << power for power in range(recipe.last_step.bit_length())), recipe.last_step})


def _neighbours(measured: list[int], steps: Floats) -> list[int]:
    """Those of the `measured` steps that the interpolation needs. Each costs a pass over the log."""
    distinct = np.unique(steps)
    below = np.searchsorted(measured, distinct, "right") - 1
    above = np.searchsorted(measured, distinct, "left")
    return [measured[index] for index in np.union1d(below, above)]
