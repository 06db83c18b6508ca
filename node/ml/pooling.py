"""The weighted mean of the members' validation scores, as integers that can be summed under masks.

A member's term is n x score in fixed point, with its number of examples n in the low bits. So a sum also says how many
examples it covers, and noise is not mistaken for a score.
"""

import math
from typing import Final

from node.ml.metrics import Evaluation

POOLED_METRICS_MAX: Final = 16
SCORE_MAX: Final = 1e30
EXAMPLES_MAX: Final = 2**34
"""For one member."""
COUNT_LIMBS: Final = 2
SCORE_LIMBS: Final = 16
"""Limbs of 21 bits that hold the sum of 64 members' counts and `weighted` terms, with a sign."""
_COUNT_BITS: Final = 64
_FRACTION_BITS: Final = 128
"""Every bit of a float64 counts, down to a magnitude of 3e-23."""


def examples_of(evaluation: Evaluation | None, metric: str) -> int:
    """The weight of a member's score: its validation examples, or 0 if the metric is undefined there."""
    if evaluation is None:
        return 0
    score = evaluation.value_of(metric)
    if score is None or not abs(score) <= SCORE_MAX:
        return 0
    return min(evaluation.rows, EXAMPLES_MAX)


def weighted(evaluation: Evaluation | None, metric: str) -> int:
    """A member's term of the sum."""
    examples = examples_of(evaluation, metric)
    if evaluation is None or not examples:
        return 0
    score = round(math.ldexp(evaluation.value_of(metric) or 0.0, _FRACTION_BITS))
    return (examples * score << _COUNT_BITS) + examples


def mean_of(total: int, examples: int) -> float | None:
    """The weighted mean, from a sum of `weighted` terms. None unless the sum covers this many examples."""
    scores, counted = divmod(total, 1 << _COUNT_BITS)
    if counted != examples or not examples:
        return None
    mean = scores / (examples << _FRACTION_BITS)
    return mean if abs(mean) <= SCORE_MAX else None
