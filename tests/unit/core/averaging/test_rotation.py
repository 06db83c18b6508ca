"""Secure aggregation in 12 or 16 bits: its arithmetic, its levels, and what a participant can infer from the sums."""

from dataclasses import replace
from fractions import Fraction

import numpy as np
import pytest

from node.base.ml.normalization import Span
from node.core.averaging.fedavg.levels import WRAPPED, Blocks, Levels, MeasuredSums
from node.core.averaging.sum import CommittedUpdate, Contribution, Layout, Packer, RuleError, Total
from node.core.averaging.sum.checksums import CHECKSUM_FACTORS
from node.core.averaging.sum.masks import STEPS_MAX, Masker
from node.core.averaging.sum.rotation import _SIGNS, LEVEL_MAX
from node.core.averaging.sum.shares import UnmaskError
from node.edge.transport.limits import CHUNK_BYTES_MAX
from node.ledger.contracts.training import Aggregation
from tests.tools.averaging import SEED, reduced
from tests.tools.secure_round import Participants, secret

pytestmark = pytest.mark.tier("ci")

SIZE = 1 << 14
LEAF = 1 << 10
LEAVES = SIZE // LEAF
GROUP = Participants((191, 148, 104, 67))
LEVEL = 128
"""It expects a sum with an RMS of 2^16."""


class Steps(Contribution):
    is_weighted = True

    def __init__(self, values):
        self.length = len(values)
        self._values = np.rint(values).astype(np.int32)

    def values(self, start, stop):
        return self._values[start:stop].copy()


def layout_at(levels, bits=12, leaf=LEAF):
    aggregation = Aggregation(secure=True, bits=bits, max_update_billionths=4 * 10**9)
    return Layout(SIZE, leaf, leaf, aggregation, levels=bytes(np.resize(np.uint8(levels), SIZE // leaf)))


def steps(count=4, rms=2.0**16, seed=0):
    """Each member's weighted steps, whose sum has this RMS."""
    return np.random.default_rng(seed).normal(0, rms / np.sqrt(count), (count, SIZE)).round()


def masked(layout, parts, group=GROUP):
    pairs = zip(group.orgs, parts, strict=False)
    return {org: Packer(layout, Steps(part), SEED, group.masker(org)).finish().update for org, part in pairs}


def unmasked(updates, group=GROUP):
    weights = [group.weights[org] for org in updates]
    layout = next(iter(updates.values())).layout
    return Total(layout, [reduced(list(updates.values()), weights)], weights, group.unmasker(tuple(updates)))


def rms(values):
    return np.sqrt(np.mean(np.square(values, dtype=np.float64)))


def next_levels(stored, parts, present=Fraction(1)):
    """The levels after a round of a model with one tensor."""
    levels = Levels(Blocks.of(layout_at(0), [Span(0, SIZE)]), bytes(stored))
    sums = MeasuredSums(unmasked(masked(layout_at(list(levels.by_leaf(LEAVES))), parts)))
    for _ in sums.blocks():
        pass
    return list(levels.following(sums, len(parts), present))


@pytest.mark.parametrize(("bits", "leaf"), [(12, 256), (12, 512), (12, SIZE), (16, LEAF)])
@pytest.mark.parametrize("contributors", [4, 3])
def test_the_sum_has_only_unbiased_rounding_noise_of_the_designed_size(bits, leaf, contributors):
    parts = steps()[:contributors]

    errors = unmasked(masked(layout_at(LEVEL, bits, leaf), parts)).values() - parts.sum(axis=0)

    assert rms(errors) == pytest.approx(2**16 * 256 * np.sqrt(contributors / 12) / 2**bits, rel=0.03)
    assert abs(errors.mean()) < 0.03 * rms(errors)


def test_leaves_without_a_level_are_exact_and_unchanged_ones_stay_zero():
    parts = steps()
    parts[:, -LEAF:] = 0

    errors = unmasked(masked(layout_at([0, LEVEL]), parts)).values() - parts.sum(axis=0)

    assert errors.reshape(LEAVES, LEAF).any(axis=1).tolist() == [False, True] * 7 + [False, False]


def test_a_peak_that_holds_a_leafs_whole_change_does_not_wrap():
    parts = np.zeros((4, SIZE))
    parts[0, ::LEAF] = 20 * 2**16 * np.sqrt(LEAF)
    total = unmasked(masked(layout_at(LEVEL), parts))

    assert total.values()[::LEAF] == pytest.approx(parts[0, ::LEAF], rel=1e-3)
    assert not total.wrapped


@pytest.mark.parametrize(("growth", "wrapped"), [(20, set()), (60, {3})])
def test_only_a_leaf_that_outgrows_its_level_counts_as_zero(growth, wrapped):
    parts = steps()
    parts[:, 3 * LEAF : 4 * LEAF] *= growth
    total = unmasked(masked(layout_at(LEVEL), parts))

    rows = total.values().reshape(LEAVES, LEAF)

    assert total.wrapped == wrapped == set(np.flatnonzero(~rows.any(axis=1)))


@pytest.mark.parametrize("leaf", [256, SIZE])
@pytest.mark.parametrize("level", [1, 2, 72, 97, LEVEL_MAX])
def test_the_largest_updates_cancel_at_every_level_because_nothing_saturates(leaf, level):
    """Clipping or saturation at a hostile level would leave a trace of one member's values in the sum."""
    largest = np.where(steps()[0] < 0, -1, 1) * STEPS_MAX * 100
    parts = np.array([2 * largest, -largest, -largest, np.ones(SIZE)])
    total = unmasked(masked(layout_at(level, leaf=leaf), parts))

    errors = total.values() - 1

    assert not total.wrapped
    assert rms(errors) <= 0.04 * 2 ** (level / 8)
    assert abs(errors @ np.sign(largest)) <= 4 * rms(errors) * np.sqrt(SIZE)


@pytest.mark.parametrize("level", [1, LEVEL_MAX])
def test_the_largest_sum_wraps_or_fits_and_is_never_taken_for_a_wrong_mask(level):
    parts = np.outer(list(GROUP.weights.values()), np.where(steps()[0] < 0, -STEPS_MAX, STEPS_MAX))
    total = unmasked(masked(layout_at(level), parts))

    values = total.values()

    assert len(total.wrapped) == (LEAVES if level == 1 else 0)
    assert np.abs(values).max() == (0 if level == 1 else STEPS_MAX * 510)


@pytest.mark.parametrize("level", [1, 40, 72])
def test_what_a_coalition_sees_depends_only_on_the_honest_members_sum(level):
    """The simulator of the privacy argument: another split of the sum, under other masks, gives the same bytes."""

    class Shifted(Masker):
        """Adds `shift` to the masks, as another pairwise seed could."""

        def __init__(self, org, shift, of_steps):
            super().__init__(org, GROUP.seeds[org])
            self.shift, self.of_steps = shift, of_steps

        def mask(self, values, offset):
            super().mask(values, offset)
            values += self.shift[0]

        def mask_checksums(self, checksums, leaf):
            super().mask_checksums(checksums, leaf)
            checksums += np.array([self.shift[1], self.of_steps])

    layout = layout_at(level, leaf=SIZE)
    first, second, moved = steps(3, 2.0**24).astype(np.int64)
    scaled, of_steps = linear_parts(moved, level)
    shift = scaled.astype(np.int32), scaled @ CHECKSUM_FACTORS
    other_split = {
        "a": Packer(layout, Steps(first - moved), SEED, Shifted("a", shift, of_steps)),
        "b": Packer(layout, Steps(second + moved), SEED, Shifted("b", (-shift[0], -shift[1]), -of_steps)),
    }

    for org, update in masked(layout, [first, second]).items():
        assert other_split[org].finish().update.root == update.root


def linear_parts(values, level):
    """The scaled rotation of one whole leaf and its second checksum, from their definitions."""
    rotated = values * _SIGNS
    for stage in range(14):
        pairs = rotated.reshape(-1, 2, 1 << stage)
        rotated = np.stack([pairs[:, 0] + pairs[:, 1], pairs[:, 0] - pairs[:, 1]], axis=1).reshape(-1)
    octaves, eighths = divmod(8 * 17 - level, 8)
    return rotated * round(256 * 2 ** (eighths / 8)) << octaves - 8, values @ CHECKSUM_FACTORS


@pytest.mark.parametrize("level", [100, 160, 200])
def test_the_rounding_error_is_independent_of_each_members_values(level):
    parts = 2.0**10 * np.tanh(3 * steps(rms=2))

    errors = unmasked(masked(layout_at(level), parts)).values() - parts.round().sum(axis=0)

    for own in parts:
        assert abs(np.corrcoef(errors, own)[0, 1]) < 0.03
        assert abs(np.corrcoef(errors**2, np.abs(own))[0, 1]) < 0.03


def test_every_word_of_an_update_has_a_mask_of_its_own():
    """Both checksums of an unchanged leaf are small or zero, and the two widths must not share a keystream."""
    (update,) = masked(layout_at([0, LEVEL, LEVEL], 16), np.zeros((1, SIZE))).values()

    words = np.frombuffer(update.packed, "<u8")

    assert words.all()
    assert np.unique(words).size == words.size


def test_the_masks_of_a_leaf_do_not_depend_on_the_width_of_other_leaves():
    (narrow,), (mixed,) = (masked(layout_at(levels), steps(1)).values() for levels in (LEVEL, [0, LEVEL]))

    assert narrow.leaves(5, 6) == mixed.leaves(5, 6)


def test_a_wrong_mask_fails_the_checksum():
    layout = layout_at(LEVEL)
    updates = masked(layout, steps())
    masker = Masker("a", GROUP.seeds["a"] | {"b": secret("wrong")})
    updates["a"] = Packer(layout, Steps(steps()[0]), SEED, masker).finish().update

    with pytest.raises(UnmaskError, match="checksum"):
        unmasked(updates).values()


@pytest.mark.parametrize(("at", "bit"), [(0, 0x80), (LEAF, 0x01), (3 * LEAF // 2, 0x01)], ids=["high", "low", "check"])
def test_one_flipped_bit_fails_the_checksum(at, bit):
    updates = masked(layout_at(LEVEL), steps())
    updates["b"].packed[at] ^= bit

    with pytest.raises(UnmaskError, match="checksum"):
        unmasked(updates).values()


@pytest.mark.parametrize("leaf", [256, SIZE])
@pytest.mark.parametrize("bits", [12, 16])
def test_a_chunk_fits_into_a_message(leaf, bits):
    layout = replace(layout_at(1, bits, leaf), length=1 << 21, levels=b"\1" * ((1 << 21) // leaf))
    update = CommittedUpdate(layout, bytes(layout.update_bytes(0, layout.count)), SEED)

    assert 1_800_000 < len(update.chunk(*layout.chunks(0, layout.count)[0])) < CHUNK_BYTES_MAX


def test_only_leaves_inside_one_tensor_are_blocks():
    blocks = Blocks.of(
        layout_at(0), [Span(0, 2 * LEAF), Span(2 * LEAF, 2 * LEAF + 5), Span(2 * LEAF + 5, 6 * LEAF - 1)]
    )

    assert blocks.leaves.tolist() == [0, 1, 3, 4]
    assert Levels(blocks, bytes([80, 0, 0, 0])).by_leaf(6) == bytes([80, 77, 0, 0, 0, 0])


def test_a_level_rises_at_once_and_falls_slowly():
    first = next_levels([0] * LEAVES, steps(rms=2**15.95))

    assert set(first) <= {LEVEL, LEVEL + 1}
    assert set(next_levels([LEVEL] * LEAVES, steps(rms=2**19.95))) <= {LEVEL + 32, LEVEL + 33}
    assert next_levels([LEVEL] * LEAVES, steps(rms=2**10)) == [LEVEL - 3] * LEAVES
    assert next_levels([LEVEL] * LEAVES, np.zeros((4, SIZE))) == [LEVEL] * LEAVES


def test_rounding_noise_does_not_raise_a_quiet_blocks_level_to_its_tensors():
    parts = steps(rms=2**20)
    parts[:, :LEAF] /= 2**12

    assert next_levels([64] + [160] * (LEAVES - 1), parts)[0] < 160 - 8 * 6


def test_a_wrapped_block_has_full_width_for_one_round():
    parts = steps(rms=2**15.95)
    parts[:, :LEAF] *= 128

    wrapped = next_levels([LEVEL] * LEAVES, parts)

    assert [level == WRAPPED for level in wrapped] == [True] + [False] * (LEAVES - 1)
    assert next_levels(wrapped, parts)[0] in (LEVEL + 56, LEVEL + 57)


def test_a_level_leaves_room_for_absent_members():
    assert np.median(next_levels([LEVEL] * LEAVES, steps(3, 2**13.95), Fraction(1, 4))) == LEVEL


@pytest.mark.parametrize("stored", [b"", bytes(LEAVES + 1), bytes([LEVEL_MAX + 1] * LEAVES)])
def test_invalid_levels_are_rejected(stored):
    with pytest.raises(RuleError, match="valid level for each of its 16 blocks"):
        Levels(Blocks.of(layout_at(0), [Span(0, SIZE)]), stored)
