"""Seeded properties of the 8-bit encoding, the robust rules and server momentum."""

import numpy as np
import pytest

from node.base.ml.normalization import STATISTICS_SCALE, NormLayer, Span
from node.core.averaging.fedavg import Application, Buffers
from node.core.averaging.sum import CommittedUpdate, Layout, Total, open_update_chunk
from node.core.averaging.sum.reduction import trimmed_sum
from node.ledger.contracts.training import Aggregation, Rule
from tests.tools.averaging import SEED, applied, averaged, encode_update, reduced, values_of

pytestmark = pytest.mark.tier("ci")


def noise(seed, size):
    return np.random.default_rng(seed).uniform(-1, 1, size).astype(np.float32)


@pytest.mark.parametrize("count", range(1, 12))
def test_trimming_agrees_with_sorting(count):
    rows = np.random.default_rng(count).integers(-9, 9, (count, 500), dtype=np.int32)
    for trim in range((count + 1) // 2):
        expected = np.sort(rows, axis=0)[trim : count - trim].sum(axis=0)
        assert np.array_equal(trimmed_sum(list(rows.copy()), trim), expected)


@pytest.mark.parametrize("count", [4, 5])
def test_the_median_ignores_weights(count):
    models, layout = [noise(at, 700) for at in range(count)], Layout(700, aggregation=Aggregation(rule=Rule.MEDIAN))
    new = averaged(layout, np.zeros(700, np.float32), models, 0, [400] + [1] * (count - 1))
    np.testing.assert_allclose(new, np.median(models, axis=0), atol=2**-21)


@pytest.mark.parametrize("seed", range(3))
def test_8_bit_leaves_have_their_own_scales_and_buffers_and_padding_keep_all_bits(seed):
    layout = Layout(1100, aggregation=Aggregation(bits=8), wide=((520, 530),))
    scales = np.repeat(np.float32([1, 2**-10, 1, 2**-4, 1]), 256)[:1100]
    base, models = np.zeros(1100, np.float32), [noise(2 * seed + at, 1100) * scales for at in range(2)]

    error = np.abs(averaged(layout, base, models, 0, [3, 1]) - np.average(models, axis=0, weights=[3, 1]))

    assert (error <= scales / 64).all()
    assert max(error[512:768].max(), error[1024:].max()) <= 2**-21
    assert layout.update_bytes(0, 5) == 3 * 257 + 2 * 768


@pytest.mark.parametrize("bits", [8, 24])
@pytest.mark.parametrize("seed", range(3))
def test_an_attacker_that_commits_to_random_bytes_cannot_leave_the_honest_range(bits, seed):
    terms = Aggregation(rule=Rule.TRIMMED_MEAN, max_byzantine=1, bits=bits)
    buffers = Buffers((Span(600, 602),), (NormLayer(600, 601, 1),))
    layout = Layout(611, aggregation=terms, wide=buffers.wide(611))
    base, models = np.zeros(602, np.float32), [noise(at, 602) for at in range(3)]
    for model, mean in zip(models, (100, 101, 102), strict=True):
        model[600:] = np.array([mean, np.log(mean - 99)]) / STATISTICS_SCALE
    attack = CommittedUpdate(layout, np.random.default_rng(seed).bytes(layout.update_bytes(0, 3)), SEED)
    assert open_update_chunk(layout, attack.chunk(0, 3), attack.root, 0, 3).values == attack.packed
    updates = [attack, *(encode_update(layout, base, model, 0, SEED, pooled=buffers.pooled).update for model in models)]

    new = applied(layout, base, reduced(updates, [1] * 4), 0, [1] * 4, buffers=buffers)

    slack = np.where(np.arange(602) < 512, 2**-6 if bits == 8 else 1e-6, 1e-6)
    assert (np.min(models, axis=0) - slack <= new).all()
    assert (new <= np.max(models, axis=0) + slack).all()


def test_momentum_repeats_part_of_the_last_step_except_for_buffers():
    layout = Layout(3, aggregation=Aggregation(momentum_millionths=500_000))
    base, new = np.float32([1, 1, 1]), np.float32([0, 3, 0])
    result = reduced([encode_update(layout, base, base + 0.25, 0, SEED).update], [7])
    Application(base, Total(layout, [result], [7]), 0, new, buffers=Buffers((Span(2, 3),)), previous=new).apply_all()
    assert new.tolist() == [1.75, 0.25, 1.25]


def test_values_are_clipped_at_max_update():
    layout = Layout(3, aggregation=Aggregation(bits=24, max_update_billionths=750_000_000))
    encoded = encode_update(layout, np.zeros(3, np.float32), np.float32([0.9, -5, 0.5]), 0, SEED)
    assert (values_of(encoded.update)[:3] / 2**21).tolist() == [0.75, -0.75, 0.5]


@pytest.mark.parametrize("terms", [Aggregation(bits=24), Aggregation(rule=Rule.MEDIAN, max_byzantine=1, bits=24)])
@pytest.mark.parametrize("pooled", [(), (NormLayer(560_000, 280_000, 50),)])
def test_blocks_apply_in_any_order_and_final_ones_do_not_change(terms, pooled):
    buffers, size = Buffers(pooled=pooled), 800_000
    base, *models = np.random.default_rng(0).random((4, size), np.float32) / STATISTICS_SCALE
    layout, new = Layout(size + buffers.added, aggregation=terms), np.empty(size, np.float32)
    updates = [encode_update(layout, base, model, -5, SEED, pooled=pooled).update for model in models]
    total = Total(layout, [reduced(updates, [1, 1, 1])], [1, 1, 1])

    application, final = Application(base, total, -5, new, buffers=buffers), {}
    for start, sums in reversed(list(total.blocks())):
        application.add(start, sums)
        if application.is_final(start, start + sums.size):
            final[start] = new[start : start + sums.size].copy()
    application.finish()

    assert len(final) == (1 if pooled else 4)
    assert all(np.array_equal(part, new[start : start + part.size]) for start, part in final.items())
    Application(base, total, -5, in_order := np.empty_like(new), buffers=buffers).apply_all()
    assert np.array_equal(new, in_order)
    expected = (np.median if terms.is_robust else np.mean)(models, axis=0)
    assert np.allclose(new[:280_000], expected[:280_000], rtol=0, atol=2e-8)
