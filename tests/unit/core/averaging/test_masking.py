"""Double masking: exact sums, precision, and what a sum reveals about its contributions."""

from itertools import pairwise

import numpy as np
import pytest

from node.base.ml.normalization import STATISTICS_SCALE, NormLayer
from node.core.averaging.fedavg.moments import Moments
from node.core.averaging.sum import RuleError
from node.core.averaging.sum.masks import STEPS_MAX, Unmasker
from node.core.averaging.sum.shares import UnmaskError
from tests.tools.secure_round import Participants, secret

WEIGHTS = (191, 127, 101, 89, 3)
SIZE = 40_000


def normal(seed, scale, size=SIZE):
    return np.random.default_rng(seed).normal(0, scale, size).astype(np.float32)


def masked_sum(group, contributions):
    total = np.zeros_like(next(iter(contributions.values())))
    for org, values in contributions.items():
        masked = values.copy()
        group.masker(org).mask(masked, 0)
        total += masked
    return total


@pytest.mark.parametrize("contributors", ["abcde", "abce", "bcd", "ace"])
def test_the_unmasked_sum_equals_the_integer_sum_exactly(contributors):
    group, base = Participants(WEIGHTS), normal(0, 1)
    contributions = {org: group.dither(org).quantize(base, base + normal(ord(org), 3), 0) for org in contributors}

    total = group.unmasker(contributors).unmask(masked_sum(group, contributions), 0)

    assert np.array_equal(total, np.sum(list(contributions.values()), axis=0, dtype=np.int64))


def test_the_largest_updates_do_not_overflow():
    group, base = Participants(WEIGHTS), np.zeros(2, np.float32)
    contributions = {org: group.dither(org).quantize(base, np.float32([1e30, -1e30]), 0) for org in group.orgs}

    total = group.unmasker(group.orgs).unmask(masked_sum(group, contributions), 0)

    assert total.tolist() == [511 * STEPS_MAX, -511 * STEPS_MAX]


def test_changes_are_clipped_at_max_update():
    dither = Participants((1, 1, 1)).dither("a", exponent=2, max_update=3.0)

    values = dither.quantize(np.zeros(2, np.float32), np.float32([3.5, -100]), 0)

    assert (values * 2.0**-19).tolist() == [3.0, -3.0]


@pytest.mark.parametrize("value", [np.nan, np.inf, -np.inf])
def test_values_that_are_not_finite_are_rejected(value):
    with pytest.raises(RuleError, match="not finite"):
        Participants(WEIGHTS).dither("a").quantize(np.zeros(2, np.float32), np.float32([0, value]), 0)


def test_the_result_does_not_depend_on_block_boundaries_or_order():
    group, base, new = Participants(WEIGHTS), normal(0, 1), normal(1, 1)
    whole = group.dither("b").quantize(base, new, 0)
    group.masker("b").mask(whole, 0)
    masker, dither, parts = group.masker("b"), group.dither("b"), np.empty_like(whole)

    for start, stop in reversed(list(pairwise([0, 1, 7, 258, 35_001, SIZE]))):
        parts[start:stop] = dither.quantize(base[start:stop], new[start:stop], start)
        masker.mask(parts[start:stop], start)

    assert np.array_equal(parts, whole)


def test_masks_are_uniform_and_differ_between_rounds():
    first, second = np.zeros((2, SIZE), np.int32)

    Participants(WEIGHTS).masker("a").mask(first, 0)
    Participants(WEIGHTS, training_round=2).masker("a").mask(second, 0)

    for values in (first, first - second):
        assert np.abs(np.unpackbits(values.view(np.uint8)).reshape(-1, 32).mean(axis=0) - 0.5).max() < 0.015


def test_a_wrong_mask_puts_the_sum_out_of_range():
    group = Participants(WEIGHTS)
    unmasker = group.unmasker(group.orgs)
    group.seeds["c"] = {**group.seeds["c"], "a": secret("not the agreed seed")}

    with pytest.raises(UnmaskError, match="out of range"):
        unmasker.unmask(masked_sum(group, {org: np.zeros(256, np.int32) for org in group.orgs}), 0)


def test_the_revealed_seeds_do_not_unmask_a_single_contributor():
    group = Participants(WEIGHTS)
    revealed = group.recovery("abc", "abc").seeds()

    with pytest.raises(UnmaskError):
        Unmasker({"a": revealed["a"]}, 511).unmask(masked_sum(group, {"a": np.zeros(256, np.int32)}), 0)


@pytest.mark.parametrize(
    ("base_value", "exponent", "grid"), [(0.0, 2, 2.0**-19), (1.5, -12, 2.0**-23)], ids=["scale", "float32"]
)
def test_unequal_weights_do_not_reveal_small_values(base_value, exponent, grid):
    """A third contributor knows s = 191 x + 127 y, in units of the grid, and solves for x modulo 127."""
    group, base = Participants(WEIGHTS), np.full(SIZE, base_value, np.float32)
    x, y = np.random.default_rng(0).integers(-60, 61, (2, SIZE))

    def recovered(total):
        return np.mean((np.rint(total).astype(np.int64) * pow(191, -1, 127) + 63) % 127 - 63 == x)

    total = sum(
        group.dither(org, exponent).quantize(base, (base + change * grid).astype(np.float32), 0)
        for org, change in (("a", x), ("b", y))
    )

    assert recovered(191 * x + 127 * y) == 1
    assert recovered(total * 2.0 ** (exponent - 21) / grid) < 0.02


@pytest.mark.parametrize(("size", "exponent", "error_max"), [(1e-4, 2, 0.01), (1e-5, 2, 0.07), (1e-6, -10, 0.001)])
def test_tiny_updates_match_the_exact_weighted_mean(size, exponent, error_max):
    group, base = Participants(WEIGHTS), normal(0, 0.002)
    new = {org: base + normal(ord(org), size) for org in group.orgs}
    exact = sum(group.weights[org] * (new[org] - base).astype(np.float64) for org in group.orgs) / 511

    total = sum(group.dither(org, exponent).quantize(base, new[org], 0) for org in group.orgs)

    error = total * 2.0 ** (exponent - 21) / 511 - exact
    assert np.linalg.norm(error) < error_max * np.linalg.norm(exact)
    assert abs(error.mean()) < 4 * error.std() / SIZE**0.5


def test_values_that_training_left_unchanged_stay_unchanged():
    base = normal(0, 100)

    assert not Participants(WEIGHTS).dither("a").quantize(base, base, 0).any()


def statistics(means, variances):
    return (np.concatenate([means, np.log(variances)]) / STATISTICS_SCALE).astype(np.float32)


def test_batch_norm_statistics_match_plain_pooling_and_ignore_max_update():
    group, moments = Participants(WEIGHTS), Moments([NormLayer(0, 5, 5)])
    means, variances = np.array([100.0, -100.0, 0.0, 1e-3, 1.7e10]), np.array([0.01, 25.0, 1.0, 1e-6, 1e18])
    models = {org: statistics(means + at * variances**0.5 / 7, variances) for at, org in enumerate(group.orgs)}
    plain, secure = np.zeros((2, 10), np.float32)
    moments.pool(sum(group.weights[org] * moments.encode(model) for org, model in models.items()), 511, plain)

    limbs = {org: group.dither(org, -10, 1e-3).moments(moments, model) for org, model in models.items()}
    moments.pool(group.unmasker(group.orgs).unmask(masked_sum(group, limbs), 0), 511, secure)

    assert secure * STATISTICS_SCALE == pytest.approx(plain * STATISTICS_SCALE, rel=1e-6, abs=1e-4)


def test_the_sum_of_batch_norm_limbs_reveals_neither_signs_nor_residues():
    channels, group = 2_000, Participants(WEIGHTS)
    moments = Moments([NormLayer(0, channels, channels)])
    x, y = np.random.default_rng(0).integers(-60, 61, (2, channels))
    grid = 2.0**-17  # of float32 near 100

    limbs = sum(
        group.dither(org).moments(moments, statistics(means, np.ones(channels)))
        for org, means in (("a", 100 + x * grid), ("b", -100 + y * grid))
    ).reshape(-1, channels)

    first = sum(limbs[at].astype(np.int64) << 21 * at for at in range(3))
    total = np.rint(first * 2.0**-28 / grid - (191 - 127) * 100 / grid).astype(np.int64)
    assert np.abs(total - (191 * x + 127 * y)).max() <= (191 + 127) / 2
    assert np.mean((total * pow(191, -1, 127) + 63) % 127 - 63 == x) < 0.03
    assert not group.dither("b").moments(moments, statistics(-np.ones(channels), np.ones(channels)))[4000:6000].any()


def test_the_sum_of_second_moments_does_not_confirm_a_guess_of_the_means():
    """If the weighted variances ended in zero bits, the sum's low bits would depend only on each member's mean."""
    channels, group = 200, Participants(WEIGHTS)
    moments = Moments([NormLayer(0, channels, channels)])
    remainder = 0

    for org in "ab":
        model = statistics(normal(ord(org), 100, channels), np.full(channels, 1e8))
        limbs = group.dither(org).moments(moments, model).astype(object).reshape(-1, channels)
        first, second = (sum(limb << 21 * at for at, limb in enumerate(part)) for part in (limbs[:3], limbs[3:]))
        remainder += second - first * first // group.weights[org]

    assert np.mean(remainder % 2**8 == 0) < 0.05
