"""The scores that a user's `evaluate` returns: numbers, or a numerator and a denominator."""

import math
from collections.abc import Mapping
from numbers import Real
from typing import Any

from node.base.ml.metrics import Ratio
from node.base.ml.ports import LearnerError

Score = float | Ratio
"""NaN or a denominator of 0 means that the metric is undefined on this member's examples."""


class NoScores(Exception):
    """`evaluate` could not score the model on this member's examples, so all of its metrics are undefined."""


def score_of(name: str, value: Any, error: type[LearnerError]) -> Score:
    """Validate what `evaluate` returned for one metric. Raises `error`."""
    if value is None:
        return math.nan
    if (number := number_in(value)) is not None:
        return number
    # A list is more likely the scores of two classes.
    if not isinstance(value, tuple) or len(value) != 2:
        raise error(
            f"evaluate must return one number for `{name}`, or a tuple (numerator, denominator), "
            f"got {type(value).__name__}."
        )
    numerator, denominator = map(number_in, value)
    if numerator is None or denominator is None:
        raise error(
            f"The numerator and the denominator of `{name}` must each be one number. Sum them over the batches."
        )
    if denominator < 0:
        raise error(f"The denominator of `{name}` is {denominator:g}, but it must not be negative. Negate both parts.")
    if not math.isfinite(numerator) or not math.isfinite(denominator):
        return math.nan
    return numerator, denominator


def number_in(value: Any) -> float | None:
    """The value of a number, or of a tensor or array with one element. None for anything else."""
    if hasattr(value, "shape") and hasattr(value, "item") and math.prod(value.shape) == 1:
        value = value.item()
    return float(value) if isinstance(value, Real) else None


def quotients(scores: Mapping[str, Score]) -> dict[str, float]:
    """Each score as one number, which is NaN if it is undefined."""
    return {name: _quotient(score) for name, score in scores.items()}


def _quotient(score: Score) -> float:
    if not isinstance(score, tuple):
        return score
    numerator, denominator = score
    return numerator / denominator if denominator else math.nan
