"""The norm of a stored update is measured from its bytes."""

from functools import partial

import numpy as np
import pytest

from node.base.ml.normalization import NormLayer, Span
from node.base.types import Digest, OrgId
from node.core.averaging.fedavg import Buffers, Dither, limit_norm
from node.core.averaging.fedavg.moments import added_values
from node.core.averaging.fedavg.norms import least_norm
from node.core.averaging.sum import Layout, Total
from node.core.averaging.sum.masks import Masker, Unmasker
from node.core.averaging.sum.shares import SecureRound
from node.ledger.contracts.training import Aggregation, Rule
from tests.tools.averaging import encode_update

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
    buffers, length = Buffers((Span(SIZE - 8, SIZE),), LAYERS), SIZE + added_values(LAYERS)
    layout = Layout(length, 256 if aggregation.bits == 8 else 200, 256, aggregation, buffers.wide(length))
    masker = unmasker = dither = None
    if aggregation.secure:
        seeds = {org: org.encode() * 32 for org in ORGS}
        round_ = SecureRound(Digest(bytes(32)), 1, Digest(bytes(32)), ORGS, 2)
        masker = Masker(ORGS[1], seeds)
        dither = Dither(partial(round_.derive, bytes(32)), weight=WEIGHT, exponent=2, max_update=4.0)
        unmasker = Unmasker({ORGS[1]: seeds}, WEIGHT)
    update = encode_update(
        layout, base, new, 2, bytes(32), toward_zero=True, masker=masker, dither=dither, pooled=LAYERS
    ).update
    return least_norm(base, Total.of_one(layout, update, WEIGHT, unmasker), 2, buffers)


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
