"""Turns what a program's `evaluate` returns into an `Evaluation`. This module must not import torch."""

import math
import re
import sys
from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Any

from node.base.ml.metrics import BUILT_IN_METRICS, C_INDEX, METRICS_MAX, Evaluation
from node.base.ml.selection import METRIC_NAME
from node.base.sandbox.source import why_it_failed
from node.learning.program.errors import ProgramError
from node.learning.program.loader import format_names, wrap_program_errors
from node.learning.spec.columns import Survival
from node.learning.spec.recipe import Recipe
from node.learning.training.scores import NoScores, Score, quotients, score_of


def program_scores(recipe: Recipe, evaluate: Callable[[], Any]) -> dict[str, Score]:
    """Call the program's `evaluate`, and validate its result. Raises `LearnerError`."""
    undefined = {} if recipe.selected_metric is None else {recipe.selected_metric: math.nan}
    with wrap_program_errors("evaluate"):
        try:
            results = evaluate()
        except NoScores:
            results = undefined
        except ZeroDivisionError as error:
            print(f"lepton: this model has no score here. {why_it_failed('evaluate', error)}", file=sys.stderr)
            results = undefined
    if not isinstance(results, Mapping) or len(results) >= METRICS_MAX:
        raise ProgramError(
            f"evaluate must return a dict of fewer than {METRICS_MAX} named numbers, such as {{'dice': 0.8}}."
        )
    return {_metric_name(name): score_of(name, value, ProgramError) for name, value in results.items()}


def with_scores(
    recipe: Recipe, evaluation: Evaluation, scores: Mapping[str, Score], has_finite_outputs: bool
) -> Evaluation:
    """Add the scores to the label's built-in metrics. Raises `ProgramError` if the selected metric is missing."""
    selected = recipe.selected_metric
    metrics = {**evaluation.metrics, **quotients(scores)}
    built_in = (C_INDEX,) if isinstance(recipe.label, Survival) else BUILT_IN_METRICS
    available = [*metrics, *(() if recipe.label is None else built_in)]
    if selected is not None and selected not in available:
        raise ProgramError(
            f"The job selects its best model by `{selected}`, but the program's evaluate(model, batches, config) "
            f"returned these metrics: {format_names(list(metrics))}."
        )
    finite = {name: value for name, value in metrics.items() if math.isfinite(value)}
    ratios = {name: score for name, score in scores.items() if isinstance(score, tuple)}
    return replace(evaluation, metrics=finite, selected=selected, ratios=ratios, has_finite_outputs=has_finite_outputs)


def _metric_name(name: Any) -> str:
    if not isinstance(name, str) or not re.fullmatch(METRIC_NAME, name):
        raise ProgramError(
            f"evaluate returned the metric name {name!r:.80}. Use up to 64 ASCII letters, digits, spaces and _.@/%+()-"
        )
    return name
