"""What a training round fetches comes in full chunks, in any order of sources."""

from dataclasses import replace

import numpy as np
import pytest

from node.base.buffers.storage import in_memory
from node.base.codec import decode, encode
from node.base.ports import LinkError
from node.base.types import Digest
from node.core.averaging.sum import Layout
from node.core.averaging.sum.layout import CHUNK_VALUES
from node.core.averaging.sum.leaves import ResultChunk
from node.engine.training.pieces import ResultPiece
from node.engine.training.requests import ResultRequest
from tests.tools.averaging import result_of, sums_in


@pytest.mark.parametrize("leaf", [256, 16_384])
async def test_a_sum_comes_in_full_chunks(leaf):
    full = CHUNK_VALUES // leaf
    leaves = full + 2
    values = np.arange(leaves * leaf, dtype=np.int32)
    result = result_of(values, leaf, start=3)
    layout = Layout((3 + leaves) * leaf, leaf, leaf)
    piece = ResultPiece(ResultRequest(Digest(bytes(32)), 1, 3, 3 + leaves, 0), result.root, layout, in_memory)
    assert list(piece.missing) == [0, 1]

    for index in (1, 0):
        message = result.chunks[index].message
        chunk = decode(ResultChunk, message)
        with pytest.raises(LinkError, match=f"bytes of leaves, got {4 * leaf}"):
            await piece.take(index, encode(replace(chunk, values=chunk.values[: 4 * leaf])))
        assert await piece.take(index, message)

    assert piece.request(1, 2).have == full
    assert np.array_equal(sums_in(piece.result), values)
