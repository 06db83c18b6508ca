"""The 16-bit masks of jobs from before protocol version 7: their arithmetic, and what the sums reveal."""

from dataclasses import replace
from functools import partial

import numpy as np
import pytest

from node.core.averaging.fedavg import Application, Dither, Quantizer
from node.core.averaging.fedavg.sixteen_bits import ERROR_MAX, HEADROOM, LEVEL_MAX, Narrowed, Scales, Widened
from node.core.averaging.sum import CommittedUpdate, Layout, Packer, Total
from node.core.averaging.sum.masks import Masker, Unmasker
from node.core.averaging.sum.ring import RING_MAX, pack_ring, ring_leaves
from node.core.averaging.sum.shares import UnmaskError
from node.edge.transport.limits import CHUNK_BYTES_MAX
from node.ledger.contracts.training import Aggregation
from tests.tools.averaging import SEED, reduced
from tests.tools.secure_round import Participants, secret

pytestmark = pytest.mark.tier("ci")

SIZE = 1 << 14
EXPONENT = 2
LAYOUT = Layout(SIZE, aggregation=Aggregation(secure=True, bits=16, max_update_billionths=4 * 10**9))
ZEROS = np.zeros(SIZE, np.float32)
WEIGHTS = (191, 148, 104, 67)


def scales_at(level, weights=WEIGHTS):
    return Scales([SIZE], bytes([level]), weights)


def narrowed(new, weight, scales, seed, base=ZEROS):
    derive = partial(secret, seed, weight)
    dither = Dither(derive, weight=weight, exponent=EXPONENT, max_update=4.0)
    steps = Quantizer(LAYOUT, base, np.asarray(new, np.float32), EXPONENT, dither=dither)
    return Narrowed(steps, LAYOUT, scales, derive)


def integers(models, weights, scales, seed=0, base=ZEROS):
    """What each member would mask."""
    pairs = enumerate(zip(models, weights, strict=True))
    return np.array([narrowed(new, weight, scales, (seed, at), base).values(0, SIZE) for at, (new, weight) in pairs])


def changes(count, spread, seed=0):
    return np.random.default_rng(seed).normal(0, spread, (count, SIZE))


def total_of(values, weight):
    """The sum with these integers, without masks."""
    packed = memoryview(bytearray(LAYOUT.update_bytes(0, LAYOUT.count)))
    pack_ring(np.asarray(values, np.int32), LAYOUT.leaf, packed)
    return Total.of_one(LAYOUT, CommittedUpdate(LAYOUT, packed, SEED), weight, Unmasker({}, weight))


def mean_and_level(total, scales):
    widened, mean = Widened(total, scales), np.empty_like(ZEROS)
    Application(ZEROS, widened, EXPONENT, mean).apply_all()
    return mean, widened.next_scales()[0] % 16


def masked(group, models, scales):
    return {
        org: Packer(LAYOUT, narrowed(new, group.weights[org], scales, org), SEED, group.masker(org)).finish().update
        for org, new in zip(group.orgs, models, strict=True)
    }


def unmasked(group, updates):
    weights = [group.weights[org] for org in updates]
    return Total(LAYOUT, [reduced(list(updates.values()), weights)], weights, group.unmasker(tuple(updates)))


def correlation(first, second):
    return abs(np.corrcoef(first, second)[0, 1])


@pytest.mark.parametrize("weights", [WEIGHTS, (500, 5, 3, 2, 1), (170, 170, 170)])
@pytest.mark.parametrize("dropped", [0, 1])
def test_masks_cancel_for_any_contributors_and_weights(weights, dropped):
    group, scales = Participants(weights, threshold=2), scales_at(0, weights)
    models = changes(len(weights), 2.0).clip(-4, 4)
    updates = dict(list(masked(group, models, scales).items())[dropped:])

    mean, _ = mean_and_level(unmasked(group, updates), scales)

    step = 2.0 ** (scales.shift(0) - 19) / sum(weights[dropped:])
    errors = mean - np.average(models[dropped:], axis=0, weights=weights[dropped:])
    assert np.abs(errors).max() < ERROR_MAX * len(updates) * step
    assert abs(errors.mean()) < 0.05 * step


@pytest.mark.parametrize("weights", [[511 // count] * count for count in (3, 4, 7, 64)] + [[448] + [1] * 63])
def test_no_sum_wraps_at_level_0(weights):
    sums = integers([np.resize([9.0, -9.0], SIZE)] * len(weights), weights, scales_at(0, weights)).sum(axis=0)

    assert RING_MAX // 3 < np.abs(sums).min() <= np.abs(sums).max() <= RING_MAX


@pytest.mark.tier("release")
@pytest.mark.parametrize(("count", "error_max"), [(4, 0.014), (16, 0.028), (64, 0.06)])
def test_the_settled_precision_falls_with_the_number_of_participants(count, error_max):
    weights, models = [511 // count] * count, changes(count, 0.01)
    level, exact = 0, models.mean(axis=0)
    for _ in range(LEVEL_MAX):
        scales = scales_at(level, weights)
        mean, level = mean_and_level(total_of(integers(models, weights, scales).sum(axis=0), sum(weights)), scales)

    assert np.linalg.norm(mean - exact) / np.linalg.norm(exact) < error_max


def test_a_change_below_one_step_is_unbiased_and_an_unchanged_value_is_zero():
    scales = scales_at(0)
    step = 2.0 ** (scales.shift(0) - 19) / 67

    sent = integers([np.resize([-0.1 * step, 0], SIZE)] * 10, [67] * 10, scales).ravel()

    assert sent[::2].mean() == pytest.approx(-0.1, abs=0.01)
    assert not sent[1::2].any()


def test_updates_beyond_the_ring_are_summed_exactly_if_they_cancel():
    group, scales, (large, small) = Participants((170, 170, 170)), scales_at(LEVEL_MAX, [170] * 3), changes(2, 0.5)
    total = unmasked(group, masked(group, [large, -large, small / 500], scales))

    mean, _ = mean_and_level(total, scales)

    assert np.abs(integers([large], [170], scales)).mean() > 10 * RING_MAX
    assert not total.wrapped
    assert np.abs(mean - small / 1500).max() < 3e-6


@pytest.mark.parametrize(
    "turns", [{0: 1}, {3: 1, 4: -1}, {3: 1, 4: -1, 8: -1, 9: 1}, {255: 1 << 13}], ids=["one", "two", "four", "far"]
)
def test_a_leaf_that_wraps_counts_as_zero_and_resets_the_scale(turns):
    values = np.full((LAYOUT.count, LAYOUT.leaf), 100)
    values[17, list(turns)] += np.array(list(turns.values())) << 16
    total = total_of(values.ravel(), 510)

    mean, level = mean_and_level(total, scales_at(LEVEL_MAX))

    assert (total.wrapped, level) == ({17}, 0)
    assert np.flatnonzero(mean == 0).tolist() == list(range(17 * LAYOUT.leaf, 18 * LAYOUT.leaf))


@pytest.mark.parametrize("level", range(LEVEL_MAX + 1))
def test_the_next_range_is_the_smallest_with_headroom_and_at_least_half_as_large(level):
    scales = scales_at(level)
    for peak in (1, 511, 512, 1023, 1024, 5000, RING_MAX):
        ranges = [RING_MAX * 2.0 ** (level - other) for other in range(min(level + 1, LEVEL_MAX) + 1)]
        fitting = [other for other, range_ in enumerate(ranges) if range_ >= HEADROOM * peak]

        assert scales.following(0, peak << scales.shift(0)) % 16 == max(fitting, default=0)


@pytest.mark.parametrize("leaf", [256, 1 << 14])
@pytest.mark.parametrize("is_secure", [True, False])
def test_a_chunk_fits_into_a_message(leaf, is_secure):
    layout = Layout(1 << 21, leaf, leaf, replace(LAYOUT.aggregation, secure=is_secure))
    update = CommittedUpdate(layout, bytes(layout.update_bytes(0, layout.count)), SEED)

    assert 1_900_000 < len(update.chunk(*layout.chunks(0, layout.count)[0])) < CHUNK_BYTES_MAX


def test_a_wrong_mask_fails_the_checksum():
    group, scales = Participants(WEIGHTS), scales_at(0)
    updates = masked(group, changes(4, 0.1), scales)
    masker = Masker("a", group.seeds["a"] | {"b": secret("wrong")})
    updates["a"] = Packer(LAYOUT, narrowed(ZEROS, 191, scales, 0), SEED, masker).finish().update

    with pytest.raises(UnmaskError, match="checksum"):
        unmasked(group, updates).values()


@pytest.mark.parametrize("errors", [{0: 1}, {255: -(1 << 15)}, {3: 1, 4: -1}], ids=["least", "sign", "opposite"])
def test_a_small_error_in_one_leaf_fails_the_checksum(errors):
    group = Participants(WEIGHTS)
    updates = masked(group, changes(4, 0.1), scales_at(0))
    values = ring_leaves(updates["b"].packed, LAYOUT.leaf)["values"]
    values[17, list(errors)] += np.array(list(errors.values()), np.int16)

    with pytest.raises(UnmaskError, match="checksum"):
        unmasked(group, updates).values()


def test_the_checksums_sum_depends_only_on_the_values_sum():
    def sum_of(parts):
        updates = []
        for values in parts:
            packed = memoryview(bytearray(LAYOUT.update_bytes(0, LAYOUT.count)))
            pack_ring(values.astype(np.int32), LAYOUT.leaf, packed)
            updates.append(CommittedUpdate(LAYOUT, packed, SEED))
        return reduced(updates, [1] * len(parts)).root

    parts = np.random.default_rng(0).integers(-(1 << 24), 1 << 24, (4, SIZE))

    assert sum_of(parts) == sum_of([parts.sum(axis=0)])


def test_every_byte_of_a_leaf_has_a_mask_of_its_own():
    layout = replace(LAYOUT, wide=((300, 301), (5_000, 5_600)))
    dither = Dither(secret, weight=191, exponent=EXPONENT, max_update=4.0)
    steps = Quantizer(layout, ZEROS, ZEROS, EXPONENT, dither=dither)
    zeros = Narrowed(steps, layout, scales_at(0), secret)

    words = np.frombuffer(Packer(layout, zeros, SEED, Participants(WEIGHTS).masker("a")).finish().update.packed, "<u4")

    assert words.all()
    assert np.unique(words).size == words.size


@pytest.mark.parametrize("weights", [WEIGHTS[:3], (230, 153, 87), (48, *[30] * 14)], ids=["four", "skewed", "sixteen"])
@pytest.mark.parametrize("size", [0.003, 0.01, 0.03, 1.0])
def test_no_scales_show_more_of_a_members_signs_than_the_full_sum(weights, size):
    """A quorum repeats the round at every scale, and subtracts its own update. Adam's changes cluster at ± a bound."""
    models = size * np.tanh(3 * changes(len(weights), 1))
    full = np.dot(weights, models)
    for level in range(LEVEL_MAX + 1):
        scales = scales_at(level, (*weights, 30))
        total = total_of(integers(models, weights, scales, level).sum(axis=0), 510)
        # All that a ring adds to the full sum is each member's rounding and dither.
        residuals = (total.values() - np.rint(full * 2.0 ** (19 - scales.shift(0))).astype(np.int32)).astype(np.int16)
        assert np.abs(residuals).max() <= ERROR_MAX * len(weights) + (sum(weights) >> scales.shift(0))
        assert all(correlation(residuals, np.sign(own)) < 0.04 for own in models)


def test_repeated_rounds_do_not_show_a_light_members_signs_in_the_rounding_noise():
    """Without added noise, the sums' variance and skewness give both honest values, and the weights their owners."""
    weights, models, scales = (191, 20), changes(2, 3e-4), scales_at(0)
    sums = np.array([integers(models, weights, scales, repeat).sum(axis=0) for repeat in range(300)])
    mean, deviations = sums.mean(axis=0), sums - sums.mean(axis=0)
    means = np.digitize(mean, np.quantile(mean, np.linspace(0, 1, 33)[1:-1]))

    def share_guessed(*moments):
        """By the majority of each cell in the first half of the values, and scored on the second."""
        cells = means
        for moment in moments:
            ranks = np.empty(SIZE, int)
            for group in np.unique(means):
                ranks[means == group] = moment[means == group].argsort().argsort() * 3 // (means == group).sum()
            cells = 3 * cells + ranks
        votes = np.bincount(cells[: SIZE // 2], np.sign(models[1, : SIZE // 2]), cells.max() + 1)
        return np.mean((votes[cells] > 0)[SIZE // 2 :] == (models[1, SIZE // 2 :] > 0))

    assert share_guessed((deviations**2).mean(axis=0), (deviations**3).mean(axis=0)) < share_guessed() + 0.02


def test_the_parity_of_a_sum_of_two_does_not_show_where_they_lie_on_the_grid():
    scales, biases = scales_at(0), []
    for offset in (4.0, 4.5):
        change = np.full(SIZE, offset * 2.0 ** (scales.shift(0) - 19) / 128)
        sums = np.array([integers([change, -change], (128, 128), scales, seed).sum(axis=0) for seed in range(60)])
        biases.append(np.mean(1 - 2 * (sums & 1)))

    # The standard error is 0.0014. Noise of 0.6 units gives a difference of 0.019.
    assert abs(biases[0] - biases[1]) < 0.006


def test_a_recurring_spike_stops_wrapping():
    stored, wraps = b"\0", []
    for number in range(1, 49):
        scales = Scales([SIZE], stored, WEIGHTS)
        total = total_of(integers(changes(4, 1e-4 if number % 12 else 0.01), WEIGHTS, scales).sum(axis=0), 510)
        widened = Widened(total, scales)
        Application(ZEROS, widened, EXPONENT, np.empty_like(ZEROS)).apply_all()
        stored, wraps = widened.next_scales(), wraps + [number] * bool(total.wrapped)

    assert wraps == [12]


def test_the_scale_leaves_room_for_an_absent_member():
    weights, change = (500, 4, 4, 3), changes(1, 0.01)[0]
    scales = scales_at(3, weights)

    _, absent = mean_and_level(total_of(integers([change] * 3, weights[1:], scales).sum(axis=0), 11), scales)
    _, present = mean_and_level(total_of(integers([change] * 4, weights, scales).sum(axis=0), 511), scales)

    assert absent == present == 1


def test_a_contributor_that_cancels_the_mean_cannot_lower_the_scale_faster_or_below_the_floor():
    """It knows the others' updates, but not their rounding, and subtracts what it expects them to send."""
    models, levels = changes(3, 0.05), [0]
    for number in range(12):
        scales = scales_at(levels[-1])
        sent, expected = (integers(models, WEIGHTS[:3], scales, (who, number)).sum(axis=0) for who in ("honest", "own"))
        levels.append(mean_and_level(total_of(sent - expected, 510), scales)[1])

    assert levels == [*range(LEVEL_MAX), *[LEVEL_MAX] * 3]


def test_a_contributor_that_fills_the_ring_only_resets_the_scale_and_moves_the_mean_by_max_update():
    mean, level = mean_and_level(total_of(np.full(SIZE, RING_MAX), 319), scales_at(0))

    assert (mean.max(), level) == (4.0, 0)


@pytest.mark.parametrize(("magnitude", "level"), [(0.0, LEVEL_MAX), (100.0, LEVEL_MAX), (3000.0, 6)])
def test_neither_weights_nor_float32_grids_show_in_a_members_integers(magnitude, level):
    """Without dither, the integers would be near multiples of the weight times the spacing of the parameter."""
    base, scales = np.full(SIZE, magnitude, np.float32), scales_at(level)
    new = (base + changes(1, 2e-3 * 2 ** (LEVEL_MAX - level) / 2)[0]).astype(np.float32)
    (sent,) = integers([new], [191], scales, base=base)
    period = 191 * max(float(np.spacing(base[0])) * 2**19, 1) / 2 ** scales.shift(0)

    def coherence(values):
        return abs(np.exp(2j * np.pi * values[new != base] / period).mean())

    undithered = np.rint(np.rint((new - base) * 2.0**19) * 191 / 2 ** scales.shift(0))
    assert coherence(undithered) > 0.7
    assert coherence(sent) < 0.03
