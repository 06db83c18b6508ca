"""Secure aggregation at 16 bits: its arithmetic, and what a participant can infer from the sums."""

from dataclasses import replace
from functools import partial

import numpy as np
import pytest

from node.core.averaging.fedavg import Dither, Quantizer, apply_sums
from node.core.averaging.fedavg.narrowing import Narrowed, with_carry
from node.core.averaging.fedavg.scales import LEVEL_MAX, UNANSWERED_MAX, Scales, Widened, follow_levels
from node.core.averaging.sum import CommittedUpdate, Layout, Packer, RuleError, Total
from node.core.averaging.sum.masks import Masker, Unmasker
from node.core.averaging.sum.ring import RING_MAX, add_ring, pack_ring, ring_leaves
from node.core.averaging.sum.shares import UnmaskError
from node.edge.transport.limits import CHUNK_BYTES_MAX
from node.ledger.contracts.training import Aggregation
from tests.tools.averaging import SEED, reduced
from tests.tools.secure_round import Participants, secret

SIZE = 1 << 14
EXPONENT = 2
LAYOUT = Layout(SIZE, aggregation=Aggregation(secure=True, bits=16, max_update_billionths=4 * 10**9))
ZEROS = np.zeros(SIZE, np.float32)
WEIGHTS = (191, 148, 104, 67)


def scales_at(level, weights=WEIGHTS):
    return Scales([SIZE], bytes([level]), weights, EXPONENT)


def narrowed(new, weight, scales, seed, base=ZEROS, keep=lambda *_: None, warn=len):
    derive = partial(secret, seed, weight)
    dither = Dither(derive, weight=weight, exponent=EXPONENT, max_update=4.0)
    steps = Quantizer(LAYOUT, base, np.asarray(new, np.float32), EXPONENT, dither=dither)
    return Narrowed(steps, LAYOUT, scales, weight=weight, secret=derive, keep=keep, warn=warn)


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
    apply_sums(ZEROS, widened, EXPONENT, mean)
    return mean, widened.next_levels()[0]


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
    assert np.abs(errors).max() < len(updates) * step
    assert abs(errors.mean()) < 0.05 * step


@pytest.mark.parametrize("count", [3, 4, 7, 64])
@pytest.mark.parametrize("level", [0, LEVEL_MAX])
def test_no_sum_wraps_if_everyone_sends_the_largest_change(count, level):
    weights = [511 // count] * count
    sent = integers([np.resize([4.0, -4.0], SIZE)] * count, weights, scales_at(level, weights))

    assert np.abs(sent).max() <= RING_MAX // count
    assert level or (sent * np.resize([1, -1], SIZE) > 0).all()


@pytest.mark.parametrize(("count", "error_max"), [(4, 0.006), (16, 0.05), (64, 0.4)])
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

    (sent,) = integers([np.resize([-0.1 * step, 0], SIZE)], [67], scales)

    assert sent[::2].mean() == pytest.approx(-0.1, abs=0.01)
    assert not sent[1::2].any()


@pytest.mark.parametrize(
    ("spread", "weight", "level", "is_drowned"),
    [(1e-4, 104, 0, True), (4e-4, 104, 0, True), (1e-4, 104, 4, False), (1e-3, 104, 0, False), (1e-2, 3, 0, False)],
)
def test_a_member_warns_if_rounding_drowns_its_update(spread, weight, level, is_drowned):
    lines = []
    contribution = narrowed(changes(1, spread)[0], weight, scales_at(level), 0, warn=lines.extend)

    Packer(LAYOUT, contribution, SEED, Masker("a", {})).finish()

    assert ["lower max_update" in line for line in lines] == [True] * is_drowned


@pytest.mark.parametrize(("small", "is_drowned"), [(SIZE // 2, True), (SIZE // 32, False)])
def test_a_tensor_with_large_changes_does_not_hide_a_drowned_one(small, is_drowned):
    scales, lines = Scales([small, SIZE - small], bytes(2), WEIGHTS, EXPONENT), []
    change = changes(1, 1)[0] * np.repeat([2e-5, 0.1], [small, SIZE - small])

    Packer(LAYOUT, narrowed(change, 104, scales, 0, warn=lines.extend), SEED, Masker("a", {})).finish()

    assert len(lines) == is_drowned


def test_what_is_sent_and_what_is_carried_add_up_to_the_change():
    scales, (change,), kept = scales_at(LEVEL_MAX), changes(1, 0.01), []
    contribution = narrowed(change, 104, scales, 0, keep=lambda *arguments: kept.extend(arguments))
    step = 2.0 ** (scales.shift(0) - 19) / 104

    sent = contribution.values(0, SIZE) * step
    contribution.finish()

    assert 0.2 < contribution.clipped / SIZE < 0.5
    assert kept[1] == [contribution.clipped]
    assert np.abs(with_carry(sent.astype(np.float32), kept[0]) - change).max() < step + 2.0**-19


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

    parts = np.random.default_rng(0).integers(-8191, 8192, (4, SIZE))

    assert sum_of(parts) == sum_of([parts.sum(axis=0)])


def test_every_byte_of_a_leaf_has_a_mask_of_its_own():
    layout = replace(LAYOUT, wide=((300, 301), (5_000, 5_600)))
    dither = Dither(secret, weight=191, exponent=EXPONENT, max_update=4.0)
    steps = Quantizer(layout, ZEROS, ZEROS, EXPONENT, dither=dither)
    zeros = Narrowed(steps, layout, scales_at(0), weight=191, secret=secret, keep=lambda *_: None, warn=len)

    words = np.frombuffer(Packer(layout, zeros, SEED, Participants(WEIGHTS).masker("a")).finish().update.packed, "<u4")

    assert words.all()
    assert np.unique(words).size == words.size


@pytest.mark.parametrize("weights", [WEIGHTS, (230, 153, 87, 41)])
def test_a_saturated_sum_does_not_show_who_has_which_sign(weights):
    """The attacker has the smallest weight, and subtracts its own contribution."""
    others, scales = weights[:3], scales_at(LEVEL_MAX, weights)
    signs = np.sign(changes(3, 1))
    sums = integers(signs, others, scales).sum(axis=0)
    patterns = (signs > 0).T @ [1, 2, 4]

    # The best guess for each value of the sum, learned from the true signs.
    bins = np.unique(sums // 1024, return_inverse=True)[1]
    counts = np.zeros((bins.max() + 1, 8))
    np.add.at(counts, (bins, patterns), 1)
    assert counts.max(axis=1).sum() / SIZE < 0.16
    assert all(abs((np.sign(sums) == own).mean() - 0.5) < 0.02 for own in signs)


def recovered(sums, truth, limit):
    """The correlation with the best function of the sum, learned from the true values."""
    bins = np.unique(np.floor(16 * sums / limit), return_inverse=True)[1]
    return correlation((np.bincount(bins, truth) / np.bincount(bins))[bins], truth)


def test_a_scale_that_clips_all_others_does_not_isolate_the_lightest_member():
    weights = (300, 200, 5, 6)
    scales, models = scales_at(LEVEL_MAX, weights), changes(3, 0.15)
    sent = integers(models, weights[:3], scales)
    at_the_limit = np.sign(models[:2]).sum(axis=0) * scales.limit + sent[2]

    assert recovered(at_the_limit, models[2], scales.limit) > 0.95
    assert recovered(sent.sum(axis=0), models[2], scales.limit) < 0.5


@pytest.mark.parametrize("weights", [(130, 30), (100, 25, 25), (60, 40, 40), (73, 73)])
@pytest.mark.parametrize("spread", [0.005, 0.01, 0.02, 0.1])
def test_a_clipped_sum_and_its_bare_carry_show_a_member_no_better_than_equal_weights_do(weights, spread):
    """The second base changes nothing, and the best linear estimator is learned from the true values."""
    everyone, models = (*weights, 70, 70, 70, 70), changes(len(weights), spread)
    scales = scales_at(LEVEL_MAX, everyone)
    first, full = integers(models, weights, scales).sum(axis=0) * 2.0 ** (scales.shift(0) - 19), weights @ models
    seen = np.c_[first, full - first]

    for own in models:
        estimate = seen @ np.linalg.lstsq(seen, own, rcond=None)[0]
        assert correlation(estimate, own) < max(correlation(full, own), len(weights) ** -0.5) + 0.04


@pytest.mark.parametrize(
    ("before", "level", "rounds", "clipped", "why"),
    [
        (0, 10, 1, 0, "by half"),
        (3, 7, 3, 0, "by half"),
        (10, 10, 1, 32, "not grown"),
        (10, 6, 1, 32, "not grown"),
        (10, 10, 5, 32, "not grown"),
        (3, 1, 1, 32, "not grown"),
    ],
)
def test_a_member_rejects_levels_that_no_true_sums_give(before, level, rounds, clipped, why):
    with pytest.raises(RuleError, match=why):
        follow_levels(bytes([0, before]), bytes([0, level]), rounds, [0, clipped])


def test_a_few_clipped_values_stand_until_the_range_grows():
    assert follow_levels(bytes([9, 9]), bytes([10, 4]), 1, [UNANSWERED_MAX] * 2) == (UNANSWERED_MAX, 0)


@pytest.mark.parametrize("weights", [WEIGHTS, (500, 5, 3, 2)])
def test_no_member_rejects_the_levels_of_true_sums(weights):
    """Updates jump by factors of up to 10,000, have outliers, and members are absent for many rounds."""
    generator, level, clippings = np.random.default_rng(0), 0, 0
    used = [(1, 0, 0)] * 4
    for number in range(1, 241):
        scales, sums, absent = scales_at(level, weights), 0, number // 13 % 5
        spread = 10 ** generator.uniform(-4, 0) if generator.random() < 0.2 else 1e-4
        for at in set(range(4)) - {absent}:
            last, before, count = used[at]
            (count,) = follow_levels(bytes([before]), bytes([level]), number - last, [count])
            change = generator.standard_t(3, SIZE) * spread
            contribution = narrowed(change, weights[at], scales, (number, at))
            sums += contribution.values(0, SIZE)
            contribution.finish()
            used[at], clippings = (number, level, count + contribution.clipped), clippings + (contribution.clipped > 31)
        level = scales.next_level(0, int(np.abs(sums).max()) << scales.shift(0))

    assert clippings > 10


@pytest.mark.parametrize("others", [0, -0.5, -1, 0.3])
def test_whatever_the_others_send_half_of_the_clipped_values_make_the_range_grow(others):
    scales = scales_at(LEVEL_MAX)

    (sent,) = integers([np.ones(SIZE)], [191], scales)

    assert np.mean(2 * np.abs(sent + others * scales.limit) > scales.limit) > 0.49


def test_a_backup_reducer_that_replaces_the_sum_cannot_keep_a_member_clipped():
    """After the seeds are revealed, it can make any sum pass the checksum."""
    group, scales, models = Participants(WEIGHTS), scales_at(9), changes(4, 0.1)
    updates, own = masked(group, models, scales), narrowed(models[1], WEIGHTS[1], scales, "b")
    Packer(LAYOUT, own, SEED, Masker("b", {})).finish()
    _, true_level = mean_and_level(unmasked(group, updates), scales)
    difference = memoryview(bytearray(LAYOUT.update_bytes(0, LAYOUT.count)))
    forged = pack_ring(1 - unmasked(group, updates).values(), LAYOUT.leaf, difference)
    add_ring(ring_leaves(updates["a"].packed, LAYOUT.leaf), forged)

    _, level = mean_and_level(unmasked(group, updates), scales)

    assert (true_level, level) == (4, 10)
    assert follow_levels(scales.levels, bytes([true_level]), 1, [own.clipped]) == (0,)
    with pytest.raises(RuleError, match="not grown"):
        follow_levels(scales.levels, bytes([level]), 1, [own.clipped])


def test_a_contributor_that_cancels_the_mean_cannot_hold_the_scale_down():
    """It knows the others' updates, but not their rounding, and subtracts what it expects them to send."""
    models, level, clipped = changes(3, 0.05), 0, []
    for number in range(30):
        scales = scales_at(level)
        sent, expected = (integers(models, WEIGHTS[:3], scales, (who, number)).sum(axis=0) for who in ("honest", "own"))
        clipped.append(np.mean(np.abs(models[0]) * 191 * 2**19 > scales.limit << scales.shift(0)))
        before, (_, level) = level, mean_and_level(total_of((sent - expected).clip(-RING_MAX, RING_MAX), 510), scales)
        assert level <= before + 1

    assert 0 < max(clipped) < 0.005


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
