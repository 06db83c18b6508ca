"""The times by which given shares of a group have had the event, as in R's `quantile.survfit`."""

from collections.abc import Sequence
from typing import Final

from node.analytics.reports.survival.curves import Curve

KEYS: Final = ("time", "ci_low", "ci_high")
_TOLERANCE: Final = 2.0**-26


def curve_quantile(curve: Curve, probability: float) -> dict[str, float | None]:
    """The time and its limits, which are where the band's edges reach the share. None means not reached."""
    quantile = {}
    for key, name in zip(KEYS, ("value", "ci_low", "ci_high"), strict=True):
        values = [(step.time, getattr(step, name)) for step in curve.steps]
        quantile[key] = _crossing(values, 1 - probability)
    return quantile


def _crossing(steps: Sequence[tuple[float, float | None]], level: float) -> float | None:
    """Where a curve is flat at the level, R takes the middle of that stretch, even if the follow-up ends it."""
    known = [(time, value) for time, value in steps if value is not None]

    def first_below(limit: float) -> float | None:
        # A band's edge can rise again, and R then takes its highest value below the limit.
        below = [(-value, time) for time, value in known if value <= limit]
        return min(below)[1] if below else None

    start = first_below(level + _TOLERANCE)
    end = first_below(level - _TOLERANCE)
    last_time, last_value = steps[-1]
    if last_value is not None and abs(last_value - level) < _TOLERANCE:
        end = last_time
    return None if start is None or end is None else (start + end) / 2
