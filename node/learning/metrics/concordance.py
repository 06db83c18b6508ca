"""The concordance index of a survival model (Harrell et al., 1982)."""

import numpy as np

from node.base.ml.metrics import C_INDEX, Evaluation
from node.learning.data.survival import Floats, Mask, times_and_events


def evaluate_survival(labels: Floats, risks: Floats) -> Evaluation:
    """Evaluate risk scores. Events count as positives, and decide whether the metric may be published."""
    times, events = times_and_events(labels)
    count, index = int(events.sum()), concordance_index(times, events, risks)
    metrics = {} if index is None else {C_INDEX: index}
    return Evaluation(None, None, count, len(labels) - count, fewest=count, metrics=metrics)


def concordance_index(times: Floats, events: Mask, risks: Floats) -> float | None:
    """The fraction of comparable pairs in which the earlier event has the higher risk; tied risks count half.

    As in lifelines and scikit-survival, an event is comparable with every later row, and with rows censored at the same
    time. None if no pair is comparable or a risk is NaN. Takes O(n log² n) time.
    """
    # Rank the rows so that an event is comparable with exactly those of a higher rank.
    ranks = 2 * np.unique(times, return_inverse=True)[1] + ~events
    pairs = int((len(ranks) - np.searchsorted(np.sort(ranks), ranks[events], side="right")).sum())
    if not pairs or np.isnan(risks).any():
        return None
    risk_ranks, size = np.unique(risks, return_inverse=True)[1], len(risks)
    halves = 0
    # Count each pair at the highest bit in which its ranks differ: the event has a 0 there, and the later row a 1.
    for bit in range(int(ranks.max()).bit_length()):
        is_later = (ranks >> bit) & 1 == 1
        keys = (ranks >> (bit + 1)) * size + risk_ranks
        later, earlier = np.sort(keys[is_later]), np.sort(keys[events & ~is_later])
        first = np.searchsorted(later, earlier - earlier % size)
        halves += int((np.searchsorted(later, earlier) + np.searchsorted(later, earlier, "right") - 2 * first).sum())
    return halves / (2 * pairs)


def concordance_influence(times: Floats, events: Mask, risks: Floats) -> Floats:
    """The derivative of `concordance_index` by each row's weight, from the pairs that the row is in."""
    ranks = 2 * np.unique(times, return_inverse=True)[1] + ~events
    risk_ranks, size = np.unique(risks, return_inverse=True)[1], len(risks)
    concordant, pairs = np.zeros(size), np.zeros(size)
    for bit in range(int(ranks.max()).bit_length()):
        is_later, starts = (ranks >> bit) & 1 == 1, (ranks >> (bit + 1)) * size
        is_earlier = events & ~is_later
        # An event counts the later rows with a lower risk, and a later row the events with a higher one.
        for own, other, order in ((is_earlier, is_later, risk_ranks), (is_later, is_earlier, size - 1 - risk_ranks)):
            keys, others = (starts + order)[own], np.sort((starts + order)[other])
            first = np.searchsorted(others, starts[own])
            concordant[own] += (np.searchsorted(others, keys) + np.searchsorted(others, keys, "right")) / 2 - first
            pairs[own] += np.searchsorted(others, starts[own] + size) - first
    influence: Floats = 2 * (concordant - pairs * concordant.sum() / pairs.sum()) / pairs.sum()
    return influence
