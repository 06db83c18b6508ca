"""The families that a private study can fit, each with the settings of its noisy Newton steps."""

import math
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from node.analytics.spec.families.base import Family
from node.analytics.spec.families.catalog import BINOMIAL, GAUSSIAN


@dataclass(frozen=True, slots=True)
class Tuning:
    """What a private fit needs beyond the `Family`, which must have its canonical link and a bounded variance."""

    start_range: tuple[float, float]
    """The outcome's noisy mean is clipped to this range, so that its link is finite."""
    variance_at_zero: float
    """The variance function at a predictor of 0, where a model without an intercept starts."""
    step_max: float | None
    """The largest change of the predictor in one step: for an indicator, and as a root mean square."""
    quantity: str
    """What a forecast calls a coefficient."""


PRIVATE_FAMILIES: Final[Mapping[Family, Tuning]] = {
    GAUSSIAN: Tuning(start_range=(-math.inf, math.inf), variance_at_zero=1.0, step_max=None, quantity="coefficient"),
    # Newton's method overshoots where events are rare.
    BINOMIAL: Tuning(start_range=(1e-6, 1 - 1e-6), variance_at_zero=1 / 4, step_max=2.0, quantity="log odds"),
}
