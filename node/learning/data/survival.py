"""Survival labels: their encoding as one number per row, and which rows a Cox model's update depends on.

A label is the row's time, negated if the row is censored, as in XGBoost. A row censored at time 0 has the label -0.0,
so read labels with `times_and_events` instead of comparing them with zero.
"""

from typing import Any

import numpy as np

from node.learning.spec.columns import Survival
from node.learning.spec.statistics import CATEGORY_ROWS_MIN

Floats = np.ndarray[Any, np.dtype[np.float64]]
Mask = np.ndarray[Any, np.dtype[np.bool_]]


def signed_times(times: Floats, events: Mask) -> Floats:
    """Encode non-negative times and event indicators as labels."""
    return np.copysign(times, np.where(events, 1.0, -1.0))


def times_and_events(labels: Floats) -> tuple[Floats, Mask]:
    """Decode labels."""
    return np.abs(labels), ~np.signbit(labels)


def rows_to_hide_among(labels: Floats) -> Mask:
    """The rows among which a rare input value is counted: the first event's risk set, since no others affect the loss.

    With fewer than five events it is all rows. Their risk sets may be so small that every value would be suppressed,
    which would discard the events; `notes_on_events` warns the owner instead.
    """
    times, events = times_and_events(labels)
    return times >= (times[events].min() if events.sum() >= CATEGORY_ROWS_MIN else 0)


def notes_on_events(label: Survival, labels: Floats) -> list[str]:
    """Warn the data's owner if its training rows have too few events to learn from, or to hide among."""
    count = int(times_and_events(labels)[1].sum())
    if not count:
        return [f"column {label.event}: no training row has an event, so the model cannot learn from your rows"]
    if count < CATEGORY_ROWS_MIN:
        events = f"{count} events" if count > 1 else "1 event"
        return [
            f"column {label.event}: your training rows have only {events}, and your update can "
            "reveal the inputs of the rows involved; with secure aggregation, others see only the sum of all updates"
        ]
    return []
