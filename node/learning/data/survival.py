"""Survival labels: their encoding as one number per row, and which rows a Cox model's update depends on.

A label is the row's time, negated if the row is censored, as in XGBoost. A row censored at time 0 has the label -0.0,
so read labels with `times_and_events` instead of comparing them with zero.
"""

from typing import Any

import numpy as np

from node.learning.spec.recipe import Survival
from node.learning.spec.statistics import CATEGORY_ROWS_MIN

Floats = np.ndarray[Any, np.dtype[np.float64]]
Mask = np.ndarray[Any, np.dtype[np.bool_]]


def signed_times(times: Floats, events: Mask) -> Floats:
    """Encode non-negative times and event indicators as labels."""
    return np.copysign(times, np.where(events, 1.0, -1.0))


def times_and_events(labels: Floats) -> tuple[Floats, Mask]:
    """Decode labels."""
    return np.abs(labels), ~np.signbit(labels)


def rows_at_risk(labels: Floats) -> Mask:
    """The rows in the first event's risk set. The partial likelihood does not depend on any other row."""
    times, events = times_and_events(labels)
    return times >= times[events].min() if events.any() else events


def notes_on_events(label: Survival, labels: Floats) -> list[str]:
    """Warn the data's owner if its training rows have too few events to learn from, or to hide among."""
    count = int(times_and_events(labels)[1].sum())
    if not count:
        return [f"column {label.event}: no training row has an event, so the model cannot learn from your rows"]
    if rows_at_risk(labels).sum() < CATEGORY_ROWS_MIN:
        return [
            f"column {label.event}: fewer than {CATEGORY_ROWS_MIN} training rows are still at risk at the first event; "
            "their inputs are excluded from training, because an update could reveal them"
        ]
    if count < CATEGORY_ROWS_MIN:
        return [
            f"column {label.event}: your training rows have only {count} event{'s' * (count > 1)}, and your update can "
            "reveal the inputs of those rows; with secure aggregation, others see only the sum of all updates"
        ]
    return []
