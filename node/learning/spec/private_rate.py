"""Chooses the learning rate of a private job from its published counts, so that the choice costs no privacy."""

import math
from collections.abc import Sequence
from typing import Final

from node.base.ml.accounting import MILLIONTHS
from node.learning.spec.preprocessing import Preprocessing

SIGNAL_AT_BASE_RATE: Final = 2
"""The signal-to-noise ratio per parameter up to which a job keeps its `learning_rate`. It is empirical."""


def with_private_rate(preprocessing: Preprocessing, counts: Sequence[int]) -> Preprocessing:
    """Record a higher rate, if the job is private and its `learning_rate_max` and counts allow one.

    `counts` are the participants' published numbers of rows or persons. All members must get the same bits, which
    holds because IEEE 754 rounds square roots correctly.
    """
    privacy, training = preprocessing.recipe.privacy, preprocessing.recipe.training
    if privacy is None or training.learning_rate_max is None or not counts:
        return preprocessing
    mu = math.sqrt(privacy.cost / MILLIONTHS)
    # Each member adds the full noise, so the noise in the sum grows with the square root of their number.
    signal = sum(counts) * mu / math.sqrt(len(counts))
    # Every parameter of a logit adds noise to it, so a wide model needs more rows for the same rate.
    signal /= preprocessing.length / max(1, len(preprocessing.recipe.classes))
    rate = min(training.learning_rate * signal / SIGNAL_AT_BASE_RATE, training.learning_rate_max)
    if rate <= training.learning_rate:
        return preprocessing
    return preprocessing.model_copy(update={"learning_rate": rate})
