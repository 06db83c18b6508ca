"""What a training round fetches comes in full chunks, in any order of sources."""

import numpy as np
import pytest

from node.base.ports import LinkError
from node.base.types import Digest
from node.core.averaging import CHUNK_VALUES, Result
from node.engine.training.pieces import ResultPiece
from node.engine.training.requests import ResultRequest


@pytest.mark.parametrize("leaf", [256, 16_384])
async def test_a_sum_comes_in_full_chunks(leaf):
    full = CHUNK_VALUES // leaf
    leaves = full + 2
    result = Result(np.arange(leaves * leaf, dtype=np.int32), leaf=leaf)
    piece = ResultPiece(ResultRequest(Digest(bytes(32)), 1, 0, leaves, 0), result.root, leaf)
    assert list(piece.missing) == [0, 1]

    with pytest.raises(LinkError, match="chunk is too short"):
        await piece.take(0, result.chunk(0, 1))
    assert await piece.take(0, result.chunk(0, full))
    with pytest.raises(LinkError, match="chunk is too short"):
        await piece.take(1, result.chunk(full, full + 1))
    assert await piece.take(1, result.chunk(full, leaves))

    assert piece.request(1, 2).have == full
    assert np.array_equal(piece.result.values, result.values)
