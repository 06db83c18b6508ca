"""The norm of a stored update is measured from its bytes."""

import numpy as np
import pytest

from node.base.types import Digest, OrgId
from node.core.averaging import Layout, encode_update, limit_norm
from node.core.averaging.masking import Masker, Unmasker
from node.core.averaging.moments import added_values
from node.core.averaging.norms import least_norm
from node.core.averaging.shares import SecureRound
from node.ledger.contracts.training import Aggregation, Rule
from node.ml.normalization import NormLayer, Span

ORGS = (OrgId("a"), OrgId("b"), OrgId("c"))
SIZE, WEIGHT = 2_000, 37
LAYERS = (NormLayer(SIZE - 8, SIZE - 4, 4),)
AGGREGATIONS = {
    "plain": Aggregation(),
    "8 bits": Aggregation(bits=8),
    "robust": Aggregation(rule=Rule.MEDIAN, max_byzantine=1, bits=24),
    "secure": Aggregation(secure=True, max_update_billionths=4 * 10**9),
}


def measured(aggregation, base, new):
    layout = Layout(SIZE + added_values(LAYERS), 200, 256, aggregation, LAYERS, (Span(SIZE - 8, SIZE),))
    if aggregation.bits == 8:
        layout = Layout(layout.length, 256, 256, aggregation, LAYERS, layout.buffers)
    masker = unmasker = None
    if aggregation.secure:
        seeds = {org: org.encode() * 32 for org in ORGS}
        round_ = SecureRound(Digest(bytes(32)), 1, Digest(bytes(32)), ORGS, 2)
        masker = Masker(round_, ORGS[1], seeds, bytes(32), weight=WEIGHT, exponent=2, max_update=4.0)
        unmasker = Unmasker({ORGS[1]: seeds}, WEIGHT)
    update = encode_update(layout, base, new, 2, bytes(32), toward_zero=True, masker=masker).update
    return least_norm(layout, update, base, 2, WEIGHT, unmasker)


def models(magnitude):
    base, change = np.random.default_rng(0).normal(size=(2, SIZE)).astype(np.float32)
    base[:-8] *= magnitude
    base[-8:] /= 1024
    change[-8:] /= 1024
    return base, base + change


@pytest.mark.parametrize("kind", AGGREGATIONS)
@pytest.mark.parametrize("magnitude", [0, 1, 1e4])
@pytest.mark.parametrize("norm_max", [1e-5, 0.01, 5])
def test_a_clipped_update_never_exceeds_its_limit(kind, magnitude, norm_max):
    base, new = models(magnitude)

    assert measured(AGGREGATIONS[kind], base, limit_norm(base, new, norm_max)[0]) <= norm_max


@pytest.mark.parametrize("kind", AGGREGATIONS)
def test_the_norm_is_close_to_the_real_one(kind):
    base, new = models(1)

    assert measured(AGGREGATIONS[kind], base, new) == pytest.approx(np.linalg.norm(new - base), rel=0.02)


@pytest.mark.parametrize("kind", AGGREGATIONS)
def test_batchnorm_statistics_count(kind):
    base, _ = models(1)
    new = base.copy()
    new[-8] += 3

    assert measured(AGGREGATIONS[kind], base, new) == pytest.approx(3, rel=0.01)
