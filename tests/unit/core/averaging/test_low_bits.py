"""Buffers are averaged as precisely as parameters, over a range that is 1024 times as wide."""

import numpy as np
import pytest

from node.base.ml.normalization import STATISTICS_SCALE, NormLayer, Span
from node.core.averaging.fedavg import Buffers, limit_norm
from node.core.averaging.fedavg.application import Application
from node.core.averaging.fedavg.norms import least_norm
from node.core.averaging.sum import Layout, Total
from node.ledger.contracts.training import Aggregation, Rule
from tests.tools.averaging import SEED, encode_update, reduced
from tests.tools.secure_round import Participants

SIZE, WEIGHTS, EXPONENT = 1_500, (300, 7, 120), 2
STEP = 2.0 ** (EXPONENT - 21)
FINE = (Span(250, 600), Span(1_400, SIZE))
BUFFERS = Buffers((*FINE, Span(700, 708)), (NormLayer(700, 704, 4),), FINE)
POSITIONS = np.r_[250:600, 1_400:SIZE]
AGGREGATIONS = {
    "plain": Aggregation(),
    "8 bits": Aggregation(bits=8),
    "secure": Aggregation(secure=True, max_update_billionths=4 * 10**9),
}


def layout_of(aggregation):
    length = SIZE + BUFFERS.added
    return Layout(length, 256 if aggregation.bits == 8 else 200, 256, aggregation, BUFFERS.wide(length))


def averaged(aggregation, base, models):
    layout, group, options = layout_of(aggregation), Participants(WEIGHTS), {"pooled": BUFFERS.pooled, "fine": FINE}
    updates = []
    for org, new in zip(group.orgs, models, strict=True):
        secrets = {"masker": group.masker(org), "dither": group.dither(org)} if aggregation.secure else {}
        updates.append(encode_update(layout, base, new, EXPONENT, SEED, **options, **secrets).update)
    unmasker = group.unmasker(group.orgs) if aggregation.secure else None
    new = np.empty_like(base)
    total = Total(layout, [reduced(updates, WEIGHTS)], WEIGHTS, unmasker)
    application = Application(base, total, EXPONENT, new, buffers=BUFFERS)
    application.apply_all()
    assert not any(application.is_final(position, position + 1) for position in POSITIONS)
    return new


def trained(size):
    """A base model, and one per member whose buffers have moved by about this much."""
    rng = np.random.default_rng(0)
    base = np.zeros(SIZE, np.float32)
    base[POSITIONS] = rng.normal(0, size, POSITIONS.size) / STATISTICS_SCALE
    models = np.tile(base, (len(WEIGHTS), 1))
    models[:, POSITIONS[10:]] += rng.normal(0, size, (len(WEIGHTS), POSITIONS.size - 10)) / STATISTICS_SCALE
    return base, models


@pytest.mark.parametrize("kind", AGGREGATIONS)
@pytest.mark.parametrize("size", [1e-4, 0.1, 500])
def test_the_result_is_the_weighted_mean(kind, size):
    base, models = trained(size)

    new = averaged(AGGREGATIONS[kind], base, models)

    expected = np.average(models.astype(np.float64), 0, WEIGHTS)[POSITIONS] * STATISTICS_SCALE
    np.testing.assert_allclose(new[POSITIONS] * STATISTICS_SCALE, expected, rtol=0, atol=STEP + size * 2**-21)
    assert np.array_equal(new[POSITIONS[:10]], base[POSITIONS[:10]]), "constants must not drift"
    assert not new[:250].any()


def test_a_median_keeps_small_changes_whatever_one_member_sends():
    base, models = trained(1e-4)
    models[0, POSITIONS] = 1 + np.arange(POSITIONS.size) * STEP / 7

    new = averaged(Aggregation(rule=Rule.MEDIAN, max_byzantine=1, bits=24), base, models)

    honest, margin = models[1:, POSITIONS], STEP / STATISTICS_SCALE
    assert ((honest.min(0) - margin <= new[POSITIONS]) & (new[POSITIONS] <= honest.max(0) + margin)).all()


@pytest.mark.parametrize("size", [1e-4, 500])
def test_the_low_limbs_count_toward_the_norm(size):
    base, (new, *_) = trained(size)
    norm_max, layout = float(np.linalg.norm(new - base)) / 2, layout_of(Aggregation())
    limited, _ = limit_norm(base, new, norm_max)

    encoded = encode_update(layout, base, limited, EXPONENT, SEED, pooled=BUFFERS.pooled, fine=FINE, toward_zero=True)

    norm = least_norm(base, Total.of_one(layout, encoded.update, 1, None), EXPONENT, BUFFERS)
    assert 0.9 * norm_max < norm <= norm_max
