"""Evaluates a network on labelled rows: the label's built-in metrics, the loss, and a program's `evaluate`."""

import math
from collections.abc import Mapping
from contextlib import nullcontext
from dataclasses import replace
from typing import Final

import numpy as np
import torch
from torch import nn

from node.base.buffers.views import Buffer
from node.base.ml.metrics import Evaluation
from node.base.ml.selection import LOSS
from node.learning.data.anchors import bounds_of, restored
from node.learning.data.batches import ValidationBatches
from node.learning.data.features import labels_of, lazy_features_of
from node.learning.data.rows import Rows
from node.learning.metrics.labelled import LabelledOutputs
from node.learning.program.errors import ProgramError
from node.learning.program.loader import config_of, program_function
from node.learning.program.modes import set_mode
from node.learning.program.seeding import seed_everything, seed_secretly
from node.learning.spec.models import Program
from node.learning.spec.preprocessing import Preprocessing
from node.learning.spec.recipe import Recipe
from node.learning.training.forward import scores_of
from node.learning.training.forward_hooks import OutputWatcher
from node.learning.training.losses import class_indices, loss_function
from node.learning.training.model import chunk_rows, load_for_evaluation, predictions_from
from node.learning.training.program_scores import program_scores, with_scores
from node.learning.training.scores import Score, quotients

ELEMENTS_MAX: Final = 2**20
"""The built-in metrics of masks and other tensor targets use a random sample of about this many elements."""


def evaluate_network(
    preprocessing: Preprocessing, parameters: Buffer, rows: Rows, *, secret_seeds: bool = False
) -> tuple[Evaluation, LabelledOutputs | None]:
    """Return the metrics on labelled rows, and the outputs if the job has a label. Raises `LearnerError`.

    With `secret_seeds`, nobody can replay the noise that a program's `evaluate` adds to its metrics.
    """
    recipe = preprocessing.recipe
    if recipe.label is None and not rows.count:
        return Evaluation(None, None, 0, None), None
    network, batches = _prepare(preprocessing, parameters, rows)
    with torch.no_grad():
        outputs = None if recipe.label is None else _labelled_outputs(preprocessing, network, batches, rows)
        evaluation = Evaluation(None, None, rows.count, None) if outputs is None else outputs.evaluate(recipe)
        if rows.labels is None:
            # The row minimum for publishing a metric counts examples, not their elements.
            evaluation = replace(evaluation, positives=rows.count, negatives=None)
        watcher = OutputWatcher()
        with watcher.watching() if outputs is None else nullcontext():
            scores = _program_scores(recipe, network, batches, secret_seeds)
            if recipe.selected_metric == LOSS and LOSS not in {*evaluation.metrics, *scores}:
                scores[LOSS] = _mean_loss(recipe, set_mode(network, training=False), batches)
    metrics = {**evaluation.metrics, **quotients(scores)}
    return with_scores(recipe, evaluation, scores, _has_finite_outputs(outputs, watcher, metrics)), outputs


def network_outputs(preprocessing: Preprocessing, parameters: Buffer, rows: Rows) -> LabelledOutputs:
    """Return the labels and predictions of a job with a label. Raises `LearnerError`."""
    network, batches = _prepare(preprocessing, parameters, rows)
    with torch.no_grad():
        return _labelled_outputs(preprocessing, network, batches, rows)


def _prepare(preprocessing: Preprocessing, parameters: Buffer, rows: Rows) -> tuple[nn.Module, ValidationBatches]:
    recipe, network = preprocessing.recipe, load_for_evaluation(preprocessing, parameters)
    if isinstance(recipe.model, Program):
        # Any randomness is the same for every model, so that it does not decide which one is best.
        seed_everything(recipe.seed)
    features, labels = lazy_features_of(preprocessing, rows), labels_of(preprocessing, rows)
    device = next(network.parameters()).device
    return network, ValidationBatches(recipe, features, labels, device, chunk_rows(preprocessing))


def _labelled_outputs(
    preprocessing: Preprocessing, network: nn.Module, batches: ValidationBatches, rows: Rows
) -> LabelledOutputs:
    labels = rows.labels
    recipe, sampler = preprocessing.recipe, np.random.default_rng(0)
    all_targets, all_outputs = [], []
    for indices, inputs, targets in batches.unscaled():
        scores = scores_of(network, inputs, len(targets), recipe, targets)
        if scores.isnan().any() and (cause := batches.describe_not_finite(indices, inputs)):
            raise ProgramError(f"The model's outputs are NaN: {cause}. Fix the data or load_data.")
        if targets.ndim > 1:
            count = max(1, ELEMENTS_MAX * len(indices) // batches.rows)
            scores, targets = _sample_elements(recipe, scores, targets, count, sampler)
        outputs = predictions_from(preprocessing, scores)
        if recipe.anchor is not None or bounds_of(recipe):
            outputs = restored(preprocessing, rows.part(indices), outputs)
        all_outputs.append(outputs)
        # A table's own labels are exact, while its batches hold them standardized.
        is_table = labels is not None and not recipe.uses_load_data
        all_targets.append(labels[indices] if labels is not None and is_table else targets.cpu().double().numpy())
        del inputs
    return LabelledOutputs(np.concatenate(all_targets), np.concatenate(all_outputs))


def _sample_elements(
    recipe: Recipe, scores: torch.Tensor, targets: torch.Tensor, count: int, sampler: np.random.Generator
) -> tuple[torch.Tensor, torch.Tensor]:
    """Treat up to `count` elements of a batch as rows. An index that is no class marks an element to ignore."""
    if recipe.classes:
        scores, targets = scores.movedim(1, -1).reshape(-1, len(recipe.classes)), class_indices(scores, targets)
    else:
        scores, targets = scores.reshape(-1), (targets >= 0.5).long()
    targets = targets.reshape(-1)
    if len(targets) > count:
        chosen = torch.from_numpy(sampler.integers(len(targets), size=count))
        scores, targets = scores[chosen], targets[chosen]
    is_kept = (targets >= 0) & (targets < (len(recipe.classes) or 2))
    return scores[is_kept], targets[is_kept]


def _mean_loss(recipe: Recipe, network: nn.Module, batches: ValidationBatches) -> float:
    loss_of = loss_function(recipe)
    total = sum(len(indices) * loss_of(network, *batch).item() for indices, batch in batches.with_indices())
    return total / batches.rows


def _has_finite_outputs(outputs: LabelledOutputs | None, watcher: OutputWatcher, metrics: Mapping[str, float]) -> bool:
    if outputs is not None:
        return bool(np.isfinite(outputs.predictions).all())
    if watcher.has_seen_outputs:
        return watcher.has_finite_outputs
    # Of a model in another framework, only the loss can be seen.
    return math.isfinite(metrics.get(LOSS, 0.0))


def _program_scores(
    recipe: Recipe, network: nn.Module, batches: ValidationBatches, secret_seeds: bool
) -> dict[str, Score]:
    function = program_function(recipe, "evaluate")
    if function is None:
        return {}
    if secret_seeds:
        seed_secretly()
    config = config_of(recipe) | {"device": str(next(network.parameters()).device)}
    scores = program_scores(recipe, lambda: function(network, batches, config))
    if secret_seeds:
        # The validation loss may follow, and its randomness must be the same for every model.
        seed_everything(recipe.seed)
    return scores
