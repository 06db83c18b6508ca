"""The three losses, with XGBoost's gradients and Hessians, and the fixed-point scale at which members sum them."""

import math
from collections.abc import Sequence
from functools import reduce
from typing import Final

import numpy as np

from node.base.ml.ports import LearnerError
from node.learning.spec.forest import Objective
from node.learning.spec.recipe import Recipe
from node.learning.spec.trees import Trees
from node.learning.trees.elementary import exp, log
from node.learning.trees.words import Floats

REGRESSION: Final = "reg:squarederror"
BINARY: Final = "binary:logistic"
SOFTMAX: Final = "multi:softprob"
TOTAL_BITS: Final = 39
"""The bound on a sum of gradients or Hessians is scaled to this size, which leaves three bits for rounding."""

_CHILD_WEIGHTS: Final[dict[Objective, float]] = {REGRESSION: 20.0, BINARY: 5.0, SOFTMAX: 10.0}
_RMSE_MIN: Final = 2.0**-140
_LOG_LOSS_MIN: Final = 2.0**-20
"""Smaller losses are too inexact to bound the gradients."""
_ABSENT_SHARE: Final = 1e-6


def settings_of(recipe: Recipe) -> Trees:
    """Return the settings of a tree job."""
    assert isinstance(recipe.model, Trees), "not a tree job"
    return recipe.model


def objective_of(recipe: Recipe) -> Objective:
    """Return the objective that fits the label."""
    return SOFTMAX if len(recipe.classes) > 2 else BINARY if recipe.is_classification else REGRESSION


def outputs_of(recipe: Recipe) -> int:
    """Return the number of trees in a boosting round."""
    return len(recipe.classes) if objective_of(recipe) == SOFTMAX else 1


def child_weight_of(recipe: Recipe) -> float:
    """Return `min_child_weight`, or its default."""
    return settings_of(recipe).min_child_weight or _CHILD_WEIGHTS[objective_of(recipe)]


def class_weights_of(recipe: Recipe) -> tuple[float, ...]:
    """Return the weight of each class, also for a 0/1 label. It is empty for regression."""
    settings = settings_of(recipe)
    if isinstance(recipe.label, str):
        return (1.0, settings.scale_pos_weight)
    return tuple(settings.class_weights.get(name, 1.0) for name in recipe.classes)


def base_of(recipe: Recipe, weight: float, sums: Sequence[float]) -> Floats:
    """Return the best constant margins, from the weighted sum of a numeric label or the weight of each class."""
    if not recipe.is_classification:
        return np.array(sums, np.float64) / weight
    shares = np.array(sums) / weight
    if np.count_nonzero(shares) < 2:
        raise LearnerError(
            f"All training rows have the same {recipe.label_name}, so there is nothing to learn. "
            "Add rows of another class, or choose another label."
        )
    logs = log(np.where(shares > 0, shares, _ABSENT_SHARE))
    return logs if objective_of(recipe) == SOFTMAX else logs[1:] - logs[0]


def derivatives(objective: Objective, margins: Floats, labels: Floats) -> tuple[Floats, Floats, Floats]:
    """Return each row's loss, gradients and Hessians. The last two have the shape of `margins`: (outputs, rows)."""
    if objective == REGRESSION:
        residuals = margins - labels
        return residuals[0] * residuals[0], residuals, np.ones_like(residuals)
    if objective == BINARY:
        signs = 1 - 2 * labels
        against = margins[0] * signs
        odds = exp(-np.abs(against))
        larger = 1 / (1 + odds)
        smaller = odds * larger
        # The same as `np.where`, which is slow for an unpredictable condition.
        gradients = np.maximum(larger * (against > 0), smaller) * signs
        return np.maximum(against, 0) - log(larger), gradients[None], (larger * smaller)[None]
    shifted = margins - margins.max(axis=0)
    powers = exp(shifted)
    # NumPy's own order of addition depends on the shape.
    total = reduce(np.add, powers)
    shares = powers / total
    hessians = 2 * shares * (1 - shares)
    own = labels.astype(np.intp), np.arange(len(labels))
    shares[own] -= 1
    return log(total) - shifted[own], shares, hessians


def reported_loss(objective: Objective, total: float, weight: float) -> float:
    """Return the RMSE or the mean log loss."""
    return math.sqrt(total / weight) if objective == REGRESSION else total / weight


def exponents_of(objective: Objective, weight: float, loss: float, step: float) -> tuple[int, int]:
    """Return the powers of two by which members multiply gradients and Hessians before rounding them.

    `loss` is the reported training loss before the latest round, whose largest leaf has the magnitude `step`.

    - Regression: the magnitudes of the gradients sum to at most weight * RMSE (Cauchy-Schwarz), and no tree raises the
      RMSE.
    - Classification: a row's gradient is at most 1 and at most its loss, and a round multiplies it by at most
      e^(2 step) < 8^step. Its Hessian is at most twice its gradient.
    """
    if objective == REGRESSION:
        bounds = weight * max(loss, _RMSE_MIN / math.sqrt(min(weight, 1.0))), weight
    else:
        mean = min(1.0, math.ldexp(min(max(loss, _LOG_LOSS_MIN), 1.0), math.ceil(3 * min(step, 10.0))))
        bounds = weight * mean, weight * min(2 * mean, 0.5)
    return TOTAL_BITS - math.frexp(bounds[0])[1], TOTAL_BITS - math.frexp(bounds[1])[1]
