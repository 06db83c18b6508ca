"""Finds a numeric feature's bin edges from a few sums of counts, at any scale and without sorting.

A float32 maps to a 32-bit key of the same order. The first sum counts rows by the key's top 8 bits. Each further sum
divides the buckets that are too heavy for one bin by the next 4 bits.
"""

from bisect import bisect_left
from typing import Final

import numpy as np
from numpy.typing import NDArray

from node.learning.trees.words import Integers, require_possible

KEY_BITS: Final = 32
FIRST_BITS: Final = 8
STEP_BITS: Final = 4
SUMS_MAX: Final = 1 + (KEY_BITS - FIRST_BITS) // STEP_BITS
ROWS_MIN: Final = 5
"""No bucket with fewer rows is divided, and no bin has fewer."""

BUCKET: Final = np.dtype([("start", "<u4"), ("bits", "u1"), ("is_open", "?"), ("rows", "<i8")])
"""The keys from `start` to `start + 2^bits`. The next sum divides the open buckets, which all have the same `bits`."""
Buckets = NDArray[np.void]
Float32s = NDArray[np.float32]

_SIGN: Final = np.uint32(1 << 31)
_LARGEST: Final = np.finfo(np.float32).max


def all_keys() -> Buckets:
    """Return the single bucket that the first sum divides."""
    return np.array([(0, KEY_BITS, True, 0)], BUCKET)


def counts_max(bins: int) -> int:
    """Return the most counts in one sum, for a feature with at most `bins` bins of values."""
    return max(1 << FIRST_BITS, 2 * bins << STEP_BITS)


def counts_in(buckets: Buckets) -> int:
    """Return the number of counts in the next sum."""
    divided = buckets[buckets["is_open"]]
    return len(divided) << _step(divided) if len(divided) else 0


def count_rows(buckets: Buckets, values: Float32s) -> Integers:
    """Count the values in each part of each open bucket. There must be one."""
    divided = buckets[buckets["is_open"]]
    step = _step(divided)
    parts = _keys_of(values[~np.isnan(values)]) >> int(divided["bits"][0]) - step
    prefixes = divided["start"].astype(np.int64) >> int(divided["bits"][0])
    # Counting the distinct parts first leaves few to look up.
    parts, counts = np.unique(parts, return_counts=True)
    index = np.minimum(np.searchsorted(prefixes, parts >> step), len(prefixes) - 1)
    is_inside = prefixes[index] == parts >> step
    result = np.zeros(len(divided) << step, np.int64)
    result[(index << step | parts & (1 << step) - 1)[is_inside]] = counts[is_inside]
    return result


def refine(buckets: Buckets, counts: Integers, bins: int) -> Buckets:
    """Replace the open buckets by their occupied parts, and open those that hold at least half a bin."""
    divided = buckets[buckets["is_open"]]
    if not len(divided):
        return buckets
    step = _step(divided)
    bits = int(divided["bits"][0]) - step
    by_bucket = counts.reshape(len(divided), -1)
    is_first = bits + step == KEY_BITS
    require_possible(is_first or (by_bucket.sum(axis=1) == divided["rows"]).all(), "the counts of a column changed")
    bucket, part = np.nonzero(by_bucket)
    parts = np.zeros(len(bucket), BUCKET)
    parts["start"], parts["bits"] = divided["start"][bucket] + (part << bits), bits
    parts["rows"] = by_bucket[bucket, part]
    merged = np.concatenate([buckets[~buckets["is_open"]], parts])
    merged = merged[np.argsort(merged["start"])]
    rows = merged["rows"]
    # The smallest bin size that suffices if a heavier bucket is a single value. At most 2 * bins hold half of it.
    sizes = range(1, int(rows.sum()) + 1)
    size = 1 + bisect_left(sizes, True, key=lambda size: int(np.minimum(rows, size).sum()) <= size * bins)
    merged["is_open"] = (merged["bits"] == bits) & (bits > 0) & (rows >= ROWS_MIN) & (2 * rows >= size)
    return merged


def edges_of(buckets: Buckets, bins: int) -> Float32s:
    """Merge the buckets into at most `bins` bins of similar size. An edge lies midway between two buckets."""
    rows = buckets["rows"].tolist()
    sizes = range(ROWS_MIN, sum(rows) + 1)
    size = ROWS_MIN + bisect_left(sizes, True, key=lambda size: len(_first_buckets(rows, size)) < bins)
    firsts = np.array(_first_buckets(rows, size), np.intp)
    starts = buckets["start"].astype(np.int64)
    ends = starts + (1 << buckets["bits"].astype(np.int64)) - 1
    below, above = _values_of(ends[firsts - 1]), _values_of(starts[firsts])
    middle = ((below.astype(np.float64) + above) / 2).astype(np.float32)
    edges = np.where(middle > below, middle, above) + np.float32(0)
    require_possible((np.diff(edges.astype(np.float64)) > 0).all(), "a column has values that are not numbers")
    return np.asarray(edges, np.float32)


def _first_buckets(rows: list[int], size: int) -> list[int]:
    """The first bucket of each bin after the first. A bucket that fills a bin gets its own."""
    firsts, held = [], 0
    for index, count in enumerate(rows):
        if held >= size or (held >= ROWS_MIN and count >= size):
            firsts.append(index)
            held = 0
        held += count
    return firsts if held >= ROWS_MIN else firsts[:-1]


def _step(divided: Buckets) -> int:
    return FIRST_BITS if divided["bits"][0] == KEY_BITS else STEP_BITS


def _keys_of(values: Float32s) -> NDArray[np.uint32]:
    # Adding zero turns -0.0 into 0.0.
    bits = (values + np.float32(0)).view(np.uint32)
    return np.asarray(bits ^ ((bits.view(np.int32) >> 31).view(np.uint32) | _SIGN))


def _values_of(keys: Integers) -> Float32s:
    lowest, highest = _keys_of(np.array([-_LARGEST, _LARGEST]))
    finite = np.clip(keys, lowest, highest).astype(np.uint32)
    return np.asarray(np.where(finite >= _SIGN, finite ^ _SIGN, ~finite)).view(np.float32)
