import math

import numpy as np
import pytest
from scipy import stats

from node.analytics.errors import Blocked
from node.analytics.sums import words
from node.analytics.sums.words import Noise


def test_counts_of_large_sites_are_exact():
    encoded = words.encode_counts([0, 2**21 - 1, 2**21, 900_000_000, words.COUNT_MAX])

    assert encoded.max() < 1 << 21
    assert words.decode_counts(3 * encoded).tolist() == [
        0,
        3 * 2**21 - 3,
        3 * 2**21,
        2_700_000_000,
        3 * words.COUNT_MAX,
    ]


@pytest.mark.parametrize("count", [-1, 0.5, 2**42, math.nan])
def test_invalid_counts_are_errors(count):
    with pytest.raises(Blocked):
        words.encode_counts([count])


def test_reals_sum_like_fsum():
    random = np.random.default_rng(0)
    sites = random.normal(size=(4, 2000)) * 10.0 ** random.uniform(-25, 42, 2000)

    exact = words.decode_reals(sum(words.encode_reals(own, None) for own in sites))
    dithered = [words.encode_reals(own, Noise(bytes([at]))) for at, own in enumerate(sites)]

    assert exact == pytest.approx([math.fsum(column) for column in sites.T], rel=0, abs=2.0**-145)
    assert (np.abs(words.decode_reals(sum(dithered)) - exact) <= 2.0**-51 * np.abs(sites).sum(axis=0)).all()
    assert np.abs(dithered).max() <= 1 << 20


def test_the_range_ends_fit_and_tiny_values_do_not_become_zero():
    encoded = words.encode_reals([words.REAL_MAX, -words.REAL_MAX, 0, 1e-300, -1e-300], Noise(b"secret"))

    assert np.abs(encoded).max() <= 1 << 20
    assert words.decode_reals(encoded) == pytest.approx([2.0**145, -(2.0**145), 0, 2.0**-147, -(2.0**-147)], 1e-15, 0)


@pytest.mark.parametrize("real", [math.nan, math.inf, -1e44])
def test_invalid_reals_are_errors(real):
    with pytest.raises(Blocked):
        words.encode_reals([real], None)


def test_the_dither_covers_the_low_limbs_of_a_smaller_site():
    total = words.encode_reals(np.full(2000, 1e20), Noise(b"a")) + words.encode_reals(np.full(2000, 1e-20), None)

    for limb in total.reshape(words.REAL_WORDS, -1)[:7]:
        assert stats.kstest(limb % 2**21 / 2**21, "uniform").pvalue > 1e-3


def test_flags_do_not_show_how_many_sites_raised_them():
    def total(raised):
        return sum(words.encode_flags([at < raised] * 500, Noise(bytes([raised, at]))) for at in range(4))

    assert not words.decode_flags(total(0)).any()
    assert words.decode_flags(total(1)).all()
    assert stats.ks_2samp(total(1), total(4)).pvalue > 1e-3
    assert stats.ks_2samp(total(1) % 64, total(4) % 64).pvalue > 1e-3
