"""Merges one group's events and censorings into steps of at least k rows, which may be published.

This is microaggregation. Events and censorings are merged separately, and each step is placed at the median of its
rows. So the steps are an ordinary survival data set, whose curve has no bias towards later times.
"""

import numpy as np

from node.analytics.queries.survival import Counts, Floats, at_risk, median_span, product_limit


def merge_steps(events: Counts, censored: Counts, k: int) -> tuple[Counts, Counts]:
    """Move rows between times until every count is 0 or at least k. The last time stands for any beyond the grid."""
    merged_events, merged_censored = (_merge(each, k) for each in hide_few_censorings(events, censored, k))
    _keep_survivors(merged_events, merged_censored, product_limit(events, censored))
    if (median := _publishable_median(events, censored, k)) is not None:
        _move_crossing(merged_events, merged_censored, median)
    return merged_events, merged_censored


def hide_few_censorings(events: Counts, censored: Counts, k: int) -> tuple[Counts, Counts]:
    """If only 1 to k - 1 rows are censored, the last events become censorings until there are k.

    The caller checks that no events remain, or at least k.
    """
    if not 0 < (total := int(censored.sum())) < k:
        return events, censored
    kept = np.diff(np.minimum(np.cumsum(events), events.sum() - (k - total)), prepend=0)
    return kept, censored + events - kept


def _merge(counts: Counts, k: int) -> Counts:
    merged, cumulative = np.zeros_like(counts), np.cumsum(counts)
    start, total = 0, int(cumulative[-1])
    while start < total:
        end = total if total - start < 2 * k else int(cumulative[np.searchsorted(cumulative, start + k)])
        end = total if total - end < k else end
        merged[np.searchsorted(cumulative, start + (end - start + 1) // 2)] = end - start
        start = end
    return merged


def _keep_survivors(events: Counts, censored: Counts, exact: Floats) -> None:
    """If merging made the curve fall to 0, delay the last censorings to that step, unless the fit is much worse."""
    if not (events.any() and censored.any() and exact[-1] > 0):
        return
    last_events, last_censored = np.flatnonzero(events)[-1], np.flatnonzero(censored)[-1]
    if last_censored >= last_events:
        return
    delayed = censored.copy()
    delayed[[last_censored, last_events]] = 0, censored[last_censored]
    before, after = (
        np.abs(product_limit(events, each) - exact)[: last_events + 1].max() for each in (censored, delayed)
    )
    if after <= before + exact[-1]:
        censored[:] = delayed


def _publishable_median(events: Counts, censored: Counts, k: int) -> int | None:
    """The median survival time before merging, if it has k rows on each side, like any published quantile."""
    if (span := median_span(product_limit(events, censored)[:-1])) is None:
        return None
    median = (span[0] + span[1] + 1) // 2
    return median if min(events[: median + 1].sum(), at_risk(events, censored)[median]) >= k else None


def _move_crossing(events: Counts, censored: Counts, median: int) -> None:
    """Move the step at which the curve reaches 0.5 to `median`, if that becomes the curve's median."""
    span = median_span(product_limit(events, censored)[:-1])
    if span is None or span[0] != span[1]:
        return
    moved = events.copy()
    moved[span[0]] = 0
    moved[median] += events[span[0]]
    if median_span(product_limit(moved, censored)[:-1]) == (median, median):
        events[:] = moved
