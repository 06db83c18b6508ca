"""Expresses what remains of a privacy budget as ε."""

import math

from node.base.messages import Message
from node.base.ml.accounting import cost_of, epsilon_of

DELTA_MIN, DELTA_MAX = 1e-30, 0.01
NOT_CHARGED = "Nothing is charged for this job"
"""How the summary of a charge starts if the data has no budget."""


def largest_epsilon(remaining: int, delta: float) -> float:
    """Return the largest ε, in steps of 0.001, that a job can have without costing more than `remaining`."""
    if not remaining:
        return 0.0
    steps = math.ceil(epsilon_of(remaining, delta) * 1000)
    while steps and cost_of(steps / 1000, delta) > remaining:
        steps -= 1
    return steps / 1000


def further_jobs(epsilon: float) -> str:
    """Say what a result of `largest_epsilon` allows, as a clause."""
    if not epsilon:
        return Message.of("nothing is left for further jobs")
    return Message.of("a further job can have up to ε = {epsilon:g}", epsilon=epsilon)
