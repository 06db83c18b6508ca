"""Integers from any algorithm pass through the all-reduce unchanged, or are rejected."""

import numpy as np
import pytest

from node.core.averaging.sum import Contribution, Integers, Layout, Packer, RuleError, Total, limbs
from node.core.averaging.sum.integers import VALUE_MAX, VALUE_MIN
from node.ledger.contracts.training import Aggregation
from tests.tools.averaging import SEED, reduced
from tests.tools.secure_round import Participants


@pytest.mark.parametrize(("length", "width"), [(1, 1), (700, 256), (700, 100), (70_000, 256)])
def test_the_total_is_the_weighted_sum(length, width):
    rows = np.random.default_rng(length).integers(VALUE_MIN, VALUE_MAX, (3, length), endpoint=True)
    layout, weights = Layout(length, width), [300, 200, 11]

    updates = [Packer(layout, Integers(row), SEED).finish().update for row in rows]

    assert np.array_equal(Total(layout, [reduced(updates, weights)], weights).values(), weights @ rows)


@pytest.mark.parametrize(("needed", "width"), [(1, 248), (40_000, 295), (276_824, 2036)])
def test_a_shortened_layout_keeps_the_leaves_and_their_padding(needed, width):
    full = Layout(276_824, 2040, 2048)
    layout = full.shortened(needed)
    rows = np.random.default_rng(needed).integers(VALUE_MIN, VALUE_MAX, (2, layout.length))

    updates = [Packer(layout, Integers(row), SEED).finish().update for row in rows]

    assert (layout.count, layout.width, layout.leaf) == (full.count, width, width + 8)
    assert np.array_equal(Total(layout, [reduced(updates, [1, 1])], [1, 1]).values(), rows.sum(axis=0))


def test_a_layout_with_the_smallest_leaves_is_not_shortened():
    assert Layout(700, 175, 256).shortened(5) == Layout(700, 175, 256)


@pytest.mark.parametrize("value", [VALUE_MAX + 1, VALUE_MIN - 1, 1 << 70, 0.5, float("nan")])
def test_a_value_that_does_not_fit_is_rejected(value):
    with pytest.raises(RuleError, match="integers of at most 22 bits"):
        Integers([0, value])


def test_a_contribution_of_another_length_is_rejected():
    with pytest.raises(RuleError, match="has 2 values, the job sums 3"):
        Packer(Layout(3), Integers([1, 2]), SEED).finish()


@pytest.mark.parametrize("split", [limbs.split, limbs.split_balanced])
def test_limbs_of_fixed_width_integers_do_not_overflow(split):
    numbers = np.array([10**12, -(10**12), 2**63 - 1, -(2**63)], np.int64)

    assert limbs.join(Integers(split(numbers, 4)).values(0, 16).reshape(4, -1)).tolist() == numbers.tolist()


class Unchecked(Contribution):
    def __init__(self, array, is_weighted=False):
        self._array, self.length, self.is_weighted = array, array.size, is_weighted

    def values(self, start, stop):
        return self._array[start:stop]


@pytest.mark.parametrize("array", [np.int32([3_000_000]), np.int16([1000]), np.float32([0.9])])
def test_any_contribution_is_checked(array):
    with pytest.raises(RuleError, match="int32 values of at most 22 bits"):
        Packer(Layout(1), Unchecked(array), SEED).finish()


def test_an_unmasked_contribution_is_not_weighted_twice():
    with pytest.raises(RuleError, match="only a masked contribution"):
        Packer(Layout(1), Unchecked(np.int32([3]), is_weighted=True), SEED).finish()


def test_weighting_and_masking_leave_the_contribution_unchanged():
    array, layout = np.ones(256, np.int32), Layout(256, aggregation=Aggregation(secure=True))

    Packer(layout, Unchecked(array), SEED, Participants((3, 1, 1)).masker("a"), weight=3).finish()

    assert (array == 1).all()
