"""The encoding of sums, and the elementary functions."""

import math

import numpy as np
import pytest

from node.base.ml.ports import LearnerError
from node.core.averaging.sum.integers import VALUE_MAX, VALUE_MIN
from node.learning.trees.elementary import exp, log
from node.learning.trees.words import INTEGER_LIMIT, Total, encode_integers, encode_reals, exact_sum
from tests.tools.growth import uniform


def test_integers_add_up_across_members():
    first, second = np.array([INTEGER_LIMIT - 1, 1 - INTEGER_LIMIT, -1, 0]), np.array([-5, 2**21, 2**21, -(2**41)])
    words = np.stack([encode_integers(first), encode_integers(second)])

    assert VALUE_MIN <= words.min() <= words.max() <= VALUE_MAX
    assert Total(words.sum(axis=0)).integers(4).tolist() == (first + second).tolist()


@pytest.mark.parametrize("value", [INTEGER_LIMIT, -INTEGER_LIMIT, -(2**63)])
def test_an_integer_that_does_not_fit_is_an_error(value):
    with pytest.raises(LearnerError, match="exceed the range"):
        encode_integers(np.array([value]))


@pytest.mark.parametrize("scale", [1e-70, 1.0, -1e70])
def test_a_real_sum_is_accurate_and_independent_of_the_order(scale):
    values = (uniform(40_000) - 0.3) * scale
    words = np.stack([encode_reals([exact_sum(part)]) for part in (values[1::2], values[::2])])

    assert exact_sum(values[1::2]) + exact_sum(values[::2]) == exact_sum(values)
    assert VALUE_MIN <= words.min() <= words.max() <= VALUE_MAX
    assert Total(words.sum(axis=0)).reals(1) == pytest.approx([math.fsum(values)], rel=1e-11, abs=0)


@pytest.mark.parametrize("value", [1e200, math.inf, math.nan])
def test_a_real_that_does_not_fit_is_an_error(value):
    with pytest.raises(LearnerError, match="exceed the range"):
        encode_reals([exact_sum(np.array([value]))])


def test_exp_and_log_match_numpy():
    arguments = -200 * uniform(10_000) ** 4

    np.testing.assert_allclose(exp(arguments), np.exp(arguments), rtol=1e-9)
    np.testing.assert_allclose(log(np.exp(arguments)), arguments, rtol=0, atol=1e-9)
    assert (exp(np.zeros(1)), log(np.ones(1))) == (1, 0)
