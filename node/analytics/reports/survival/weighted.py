"""The Kaplan-Meier curve of weighted rows, with the standard errors of R's `survfit`."""

import math
from typing import Any

import numpy as np

from node.analytics.queries.survival import Floats
from node.analytics.reports.survival.curves import Curve, Step, confidence_limits, medians
from node.analytics.spec.survival import ConfType


def weighted_curve(group: dict[str, Any], conf_type: ConfType, *, is_robust: bool) -> Curve:
    """Its counts are sums of weights. The errors are the infinitesimal jackknife's if robust, or else Greenwood's."""
    censored, events = np.array(group["weights"], np.float64)
    survivors = censored + _later(censored + events)
    risk = survivors + events
    values = np.cumprod(survivors / risk)
    # Without survivors the curve is 0, and has no standard error.
    inverses = 1 / np.where(survivors > 0, survivors, np.inf)
    greenwood = np.cumsum(events / risk * inverses)
    variances = greenwood
    if is_robust:
        # The derivative of log(S) by a row's weight is Greenwood's sum until its exit, less 1 / survivors for an event.
        censored_squares, event_squares = np.array(group["squared_weights"], np.float64)
        exits = censored_squares * np.square(greenwood) + event_squares * np.square(greenwood - inverses)
        variances = np.cumsum(exits) + _later(censored_squares + event_squares) * np.square(greenwood)
    steps = []
    lines = np.column_stack([group["times"], risk, events, censored, values, variances]).tolist()
    for time, at_risk, died, left, value, variance in lines:
        if value > 0:
            error = value * math.sqrt(variance)
            steps.append(Step(time, at_risk, died, left, value, error, *confidence_limits(value, error, conf_type)))
        else:
            steps.append(Step(time, at_risk, died, left, 0.0))
    return Curve(tuple(steps), medians(steps))


def _later(values: Floats) -> Floats:
    """The sum of the values after each."""
    return np.append(np.cumsum(values[:0:-1])[::-1], 0.0)
