"""BatchNorm statistics are pooled from exact sums of moments."""

import hashlib

import numpy as np
import pytest

from node.base.ml.normalization import STATISTICS_SCALE, NormLayer
from node.core.averaging.fedavg import Buffers
from node.core.averaging.fedavg.moments import added_values
from node.core.averaging.sum import Layout, RuleError
from node.core.averaging.sum.integers import VALUE_MAX, VALUE_MIN
from node.core.averaging.sum.layout import BLOCK_VALUES
from tests.tools import averaging
from tests.tools.averaging import SEED, applied, encode_update, result_of

WEIGHTS = [300, 200, 11]


def model(means, variances, weight=0.0):
    """One weight, then one layer's statistics."""
    statistics = np.concatenate([means, np.log(variances)]) / STATISTICS_SCALE
    return np.array([weight, *statistics], np.float32)


def statistics(vector):
    means, logarithms = np.split(vector[1:].astype(np.float64) * STATISTICS_SCALE, 2)
    return means, np.exp(logarithms)


def layout_of(size, layers, width=256):
    return Layout(size + added_values(layers), width)


def averaged(members, exponent=2, width=256):
    channels = len(members[0]) // 2
    layers = [NormLayer(1, 1 + channels, channels)]
    base = model(np.zeros(channels), np.ones(channels))
    return averaging.averaged(
        layout_of(base.size, layers, width), base, members, exponent, WEIGHTS, Buffers(pooled=layers)
    )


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


@pytest.mark.tier("release")
def test_weights_are_averaged_as_before_and_statistics_do_not_move_their_scale():
    channels = BLOCK_VALUES
    members = [model(np.full(channels, 1e6), np.ones(channels), weight=0.25)] * 3
    layers = [NormLayer(1, 1 + channels, channels)]

    encoded = encode_update(
        layout_of(members[0].size, layers), np.zeros_like(members[0]), members[0], 0, SEED, pooled=layers
    )

    assert (encoded.peak_exponent, encoded.clipped) == (-1, 0)
    assert averaged(members)[0] == 0.25


@pytest.mark.parametrize("limb", [VALUE_MIN, -1, 0, VALUE_MAX])
def test_any_sum_from_a_malicious_member_gives_a_finite_mean_and_a_positive_variance(limb):
    layers, total = [NormLayer(1, 2, 1)], np.full(256, limb * sum(WEIGHTS), np.int32)

    means, variances = statistics(
        applied(layout_of(3, layers), model([0], [1]), result_of(total), 2, WEIGHTS, buffers=Buffers(pooled=layers))
    )

    assert abs(means[0]) < 2**36
    assert 1e-17 < variances[0] < 2**72


def test_the_same_sums_give_these_bytes_on_every_machine():
    layers = [NormLayer(0, 256, 256)]
    stream = hashlib.shake_256(b"moments").digest(4 * (512 + added_values(layers)))
    total = np.frombuffer(stream, "<i4") >> 2

    new = applied(
        layout_of(512, layers), np.zeros(512, np.float32), result_of(total), 2, WEIGHTS, buffers=Buffers(pooled=layers)
    )

    assert hashlib.sha256(new.tobytes()).hexdigest()[:16] == "1b2a016097e5f601"


@pytest.mark.parametrize(("mean", "variance"), [(1e11, 1), (0, 1e21), (np.nan, 1), (0, np.inf)])
def test_statistics_beyond_the_encoding_are_an_error(mean, variance):
    with pytest.raises(RuleError, match="BatchNorm mean or standard deviation exceeds"):
        averaged([model([mean], [variance])] * 3)
