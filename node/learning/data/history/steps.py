"""Decides how many steps before its time each row is forecast."""

from typing import Final

import numpy as np

from node.learning.data.arrays import Floats
from node.learning.data.history.series import Series
from node.learning.data.row_keys import Hashes, hashed_ids
from node.learning.data.timeline import Timeline
from node.learning.spec.spans import Span, length_of

_MIXERS: Final = ((30, 0xBF58476D1CE4E5B9), (27, 0x94D049BB133111EB), (31, 1))
"""The shifts and the factors of SplitMix64 (Steele, Lea and Flood 2014)."""


def drawn_steps(series: Series, timeline: Timeline, seed: int, last_step: int) -> Floats:
    """A uniform step for each row, which depends only on the seed, its group and its time."""
    # The extra entry is for the rows without a group.
    groups = np.append(hashed_ids(timeline.ids, seed.to_bytes(8, "little")), np.uint64(0))[timeline.groups]
    times = (np.nan_to_num(series.times) + 0.0).view(np.uint64)  # The sum turns -0 into 0.
    fractions = (_mixed(_mixed(times) ^ groups) >> np.uint64(11)) / 2.0**53
    return np.floor(fractions * float(last_step)) + 1


def shortest_steps(series: Series, labels: Floats, last_step: int) -> Floats:
    """The steps from each group's last label to its later rows. The other rows get the last step."""
    return np.nan_to_num(series.steps_after_last(labels), nan=last_step).clip(1, float(last_step))


def leads_of(steps: Floats, step: Span, horizon: Span) -> Floats:
    """How long before each row's time its forecast is made."""
    return np.minimum(steps * length_of(step), length_of(horizon))


def _mixed(words: Hashes) -> Hashes:
    for shift, factor in _MIXERS:
        words = (words ^ (words >> np.uint64(shift))) * np.uint64(factor)
    return words
