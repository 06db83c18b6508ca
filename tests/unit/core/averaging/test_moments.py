"""BatchNorm statistics are pooled from exact sums of moments."""

import hashlib

import numpy as np
import pytest

from node.base.normalization import STATISTICS_SCALE, NormLayer
from node.core.averaging import RuleError, apply_sum, combine, encode_update, pack24, unpack24
from node.core.averaging.integers import BLOCK_VALUES, VALUE_MAX, VALUE_MIN
from node.core.averaging.moments import added_values

WEIGHTS = [300, 200, 11]


def model(means, variances, weight=0.0):
    """One weight, then one layer's statistics."""
    statistics = np.concatenate([means, np.log(variances)]) / STATISTICS_SCALE
    return np.array([weight, *statistics], np.float32)


def statistics(vector):
    means, logarithms = np.split(vector[1:].astype(np.float64) * STATISTICS_SCALE, 2)
    return means, np.exp(logarithms)


def averaged(members, exponent=2, width=256):
    channels = len(members[0]) // 2
    layers = [NormLayer(1, 1 + channels, channels)]
    base = model(np.zeros(channels), np.ones(channels))
    updates = [unpack24(pack24(encode_update(base, new, exponent, width, pooled=layers).values)) for new in members]
    return apply_sum(base, combine(updates, WEIGHTS), exponent, sum(WEIGHTS), width, pooled=layers)


@pytest.mark.parametrize("exponent", [-30, 2, 20])
@pytest.mark.parametrize("width", [5, 256])
def test_the_result_is_the_mean_and_variance_of_all_rows_at_any_scale(exponent, width):
    source = np.random.default_rng(0)
    # A column that is constant at each member, one near 100 that barely varies, a huge one and a tiny one.
    tables = [
        source.normal([member, 100, -2e9 * member, 0], [1e-9, 0.01, 1e8, 1e-4], (rows, 4))
        for member, rows in enumerate(WEIGHTS)
    ]

    means, variances = statistics(averaged([model(rows.mean(0), rows.var(0)) for rows in tables], exponent, width))

    np.testing.assert_allclose(means, np.concatenate(tables).mean(0), rtol=1e-6, atol=1e-8)
    np.testing.assert_allclose(variances, np.concatenate(tables).var(0), rtol=1e-3)


def test_weights_are_averaged_as_before_and_statistics_do_not_move_their_scale():
    channels = BLOCK_VALUES
    members = [model(np.full(channels, 1e6), np.ones(channels), weight=0.25)] * 3
    layers = [NormLayer(1, 1 + channels, channels)]

    encoded = encode_update(np.zeros_like(members[0]), members[0], 0, pooled=layers)

    assert (encoded.peak_exponent, encoded.clipped) == (-1, 0)
    assert averaged(members)[0] == 0.25


@pytest.mark.parametrize("limb", [VALUE_MIN, -1, 0, VALUE_MAX])
def test_any_sum_from_a_malicious_member_gives_a_finite_mean_and_a_positive_variance(limb):
    total = np.full(256, limb * sum(WEIGHTS), np.int32)

    means, variances = statistics(apply_sum(model([0], [1]), total, 2, sum(WEIGHTS), pooled=[NormLayer(1, 2, 1)]))

    assert abs(means[0]) < 2**36
    assert 1e-17 < variances[0] < 2**72


def test_the_same_sums_give_these_bytes_on_every_machine():
    layers = [NormLayer(0, 256, 256)]
    stream = hashlib.shake_256(b"moments").digest(4 * (512 + added_values(layers)))
    total = np.frombuffer(stream, "<i4") >> 2

    new = apply_sum(np.zeros(512, np.float32), total, 2, sum(WEIGHTS), pooled=layers)

    assert hashlib.sha256(new.tobytes()).hexdigest()[:16] == "1b2a016097e5f601"


@pytest.mark.parametrize(("mean", "variance"), [(1e11, 1), (0, 1e21), (np.nan, 1), (0, np.inf)])
def test_statistics_beyond_the_encoding_are_an_error(mean, variance):
    with pytest.raises(RuleError, match="BatchNorm mean or standard deviation exceeds"):
        averaged([model([mean], [variance])] * 3)
