"""Bin edges from sums of counts."""

import numpy as np
import pytest

from node.base.ml.ports import LearnerError
from node.learning.trees import edges
from tests.tools.growth import uniform

BINS = 32
SPREAD = uniform(4000)


def bin_column(values, bins=BINS):
    """The edges, the rows in each bin, and every bucket that was divided."""
    values, buckets, divided = np.asarray(values, np.float32), edges.all_keys(), []
    while edges.counts_in(buckets):
        assert edges.counts_in(buckets) <= edges.counts_max(bins)
        buckets = edges.refine(buckets, edges.count_rows(buckets, values), bins)
        divided.append(buckets[buckets["is_open"]])
    assert len(divided) <= edges.SUMS_MAX
    found = edges.edges_of(buckets, bins)
    assert np.isfinite(found).all()
    counts = np.bincount(np.searchsorted(found, values[~np.isnan(values)], "right"), minlength=len(found) + 1)
    return found, counts, np.concatenate(divided)


@pytest.mark.parametrize(
    "values",
    [
        pytest.param(SPREAD - 0.5, id="both signs"),
        pytest.param(1.7e9 + 1e6 * SPREAD, id="timestamps"),
        pytest.param(1e-35 * SPREAD, id="tiny"),
        pytest.param(1e-41 * SPREAD, id="subnormal"),
        pytest.param(-1e30 * SPREAD, id="huge"),
        pytest.param(10 ** (60 * SPREAD - 30), id="sixty decades"),
        pytest.param(np.append(SPREAD, [1e30, -1e30, np.nan]), id="outliers"),
    ],
)
def test_bins_have_similar_sizes_at_any_scale(values):
    _, counts, _ = bin_column(values)

    assert BINS - 2 <= len(counts) <= BINS
    assert counts.max() <= 1.5 * len(values) / BINS


def test_buckets_much_lighter_than_a_bin_stay_undivided():
    _, _, divided = bin_column(1 + SPREAD)

    assert divided["rows"].min() >= len(SPREAD) / BINS / 2


@pytest.mark.parametrize("first", [-10, 0, 2000, 2**24 - BINS])
def test_each_of_few_values_has_its_own_bin(first):
    repeats = [5 + 3000 * (at == 7) + at for at in range(BINS)]

    assert bin_column(np.repeat(first + np.arange(BINS), repeats))[1].tolist() == repeats


def test_edges_lie_midway_between_values():
    assert bin_column(np.repeat([-0.0, 0.0, 1, 4], 5))[0].tolist() == [0.5, 2.5]


def test_a_dominant_value_leaves_the_other_bins_to_the_rest():
    _, counts, _ = bin_column(np.append(np.zeros(100_000), 1 + SPREAD))

    assert counts[0] == 100_000
    assert counts[1:].max() <= 1.5 * len(SPREAD) / (BINS - 1)


@pytest.mark.parametrize("values", [[3.0] * 50, [np.nan] * 50, [], [1, 2, 3, 4], [0] * 50 + [1] * 4])
def test_a_column_without_two_groups_of_five_has_no_edges(values):
    assert not len(bin_column(values)[0])


def test_no_bucket_is_divided_and_no_bin_is_made_for_fewer_than_five_rows():
    _, counts, divided = bin_column(SPREAD[:100], 255)

    assert divided["rows"].min() >= 5
    assert counts.min() >= 5


def test_counts_that_contradict_earlier_ones_are_rejected():
    values = SPREAD.astype(np.float32)
    buckets = edges.refine(edges.all_keys(), edges.count_rows(edges.all_keys(), values), BINS)

    with pytest.raises(LearnerError, match="counts of a column changed"):
        edges.refine(buckets, edges.count_rows(buckets, np.repeat(values, 2)), BINS)
