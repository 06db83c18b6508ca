"""Chunks of leaves: what was committed is accepted, everything else is refused in words."""

from dataclasses import replace

import numpy as np
import pytest

from node.base.codec import decode, encode
from node.base.ports import BadChunk
from node.base.types import Digest
from node.core.averaging import (
    CHUNK_VALUES,
    CommittedUpdate,
    Result,
    SaltedStatistics,
    chunk_bounds,
    open_result_chunk,
    open_update_chunk,
    pack24,
    statistics_digest,
)
from node.core.averaging.leaves import ResultChunk, UpdateChunk, salt_of

SEED = bytes(range(32))
LEAVES = 11


def update(seed=SEED, leaves=LEAVES):
    values = np.random.default_rng(0).integers(-(2**21), 2**21, leaves * 256, dtype=np.int32)
    return CommittedUpdate(values, seed)


def test_every_run_of_leaves_opens_to_its_values():
    own = update()
    for start in range(LEAVES):
        for stop in range(start + 1, LEAVES + 1):
            after, values = open_update_chunk(own.chunk(start, stop), own.root, LEAVES, start, stop)
            assert after == stop
            assert np.array_equal(values, own.leaves(start, stop))


def test_a_shorter_chunk_moves_on_by_what_it_has():
    own = update()
    after, _ = open_update_chunk(own.chunk(2, 4), own.root, LEAVES, 2, 9)
    assert after == 4


def test_the_seed_hides_equal_updates():
    assert update().root != update(bytes(32)).root
    assert salt_of(SEED, 0) != salt_of(SEED, 1)


def crafted(**change):
    return encode(replace(decode(UpdateChunk, update().chunk(2, 5)), **change))


@pytest.mark.parametrize(
    ("chunk", "words"),
    [
        (b"nonsense", "malformed update chunk"),
        (crafted(start=3), "expected a chunk at leaf"),
        (crafted(start=-1), "expected a chunk at leaf"),
        (crafted(values=pack24(np.zeros(3 * 256, dtype=np.int32))), "does not match the commitment"),
        (crafted(values=b""), "whole leaves"),
        (crafted(values=bytes(3 * 255)), "whole leaves"),
        (crafted(values=bytes(10)), "malformed update chunk"),
        (crafted(values=bytes(3 * 256 * 4)), "whole leaves"),
        (crafted(values=b"\x00\x00\x20" * 768), "22 bits"),
        (crafted(salts=bytes(3 * 16)), "does not match the commitment"),
        (crafted(salts=bytes(16)), "salts"),
        (crafted(proof=()), "does not match the commitment"),
        (crafted(proof=(Digest(bytes(32)),) * 50), "does not match the commitment"),
    ],
)
def test_crafted_chunks_of_an_update_are_refused(chunk, words):
    with pytest.raises(BadChunk, match=words):
        open_update_chunk(chunk, update().root, LEAVES, 2, 5)


def test_a_chunk_of_another_update_is_refused():
    with pytest.raises(BadChunk, match="does not match the commitment"):
        open_update_chunk(update(bytes(32)).chunk(0, 3), update().root, LEAVES, 0, 3)


def test_results_open_to_their_values_and_nothing_else():
    result = Result(np.arange(LEAVES * 256, dtype=np.int32) - 5)
    after, values = open_result_chunk(result.chunk(3, 8), result.root, LEAVES, 3)
    assert after == 8
    assert np.array_equal(values, result.values[3 * 256 : 8 * 256])
    good = decode(ResultChunk, result.chunk(3, 8))
    for bad, words in [
        (replace(good, start=4), "expected a chunk at leaf"),
        (replace(good, values=bytes(len(good.values))), "does not match the reported sum"),
        (replace(good, values=good.values[:-1]), "invalid int32"),
        (replace(good, values=bytes(4 * 256 * 9)), "whole leaves"),
    ]:
        with pytest.raises(BadChunk, match=words):
            open_result_chunk(encode(bad), result.root, LEAVES, 3)
    with pytest.raises(BadChunk, match="malformed sum chunk"):
        open_result_chunk(b"", result.root, LEAVES, 0)


def test_an_empty_result_has_a_root():
    assert Result(np.zeros(0, dtype=np.int32)).root == Result(np.zeros(0, dtype=np.int32)).root


@pytest.mark.parametrize("leaf", [256, 1_024, 16_384])
def test_chunks_cover_a_run_once_and_fit_a_transfer(leaf):
    full = CHUNK_VALUES // leaf
    bounds = list(chunk_bounds(5, 5 + 2 * full + 1, leaf))
    assert bounds[0][0] == 5
    assert [stop for _, stop in bounds[:-1]] == [start for start, _ in bounds[1:]]
    assert bounds[-1][1] == 5 + 2 * full + 1
    big = Result(np.zeros(CHUNK_VALUES, dtype=np.int32), leaf=leaf)
    assert len(big.chunk(0, full)) < (2 << 20) - 4096


def test_larger_leaves_open_to_their_values():
    values = np.random.default_rng(0).integers(-(2**21), 2**21, 5 * 1_024, dtype=np.int32)
    own, result = CommittedUpdate(values, SEED, 1_024), Result(values, leaf=1_024)
    _, leaves = open_update_chunk(own.chunk(1, 4), own.root, 5, 1, 4, 1_024)
    assert np.array_equal(leaves, values[1_024 : 4 * 1_024])
    _, summed = open_result_chunk(result.chunk(1, 4), result.root, 5, 1, 1_024)
    assert np.array_equal(summed, leaves)


def test_the_salt_changes_a_statements_digest():
    assert statistics_digest(SaltedStatistics(bytes(32), b"x")) != statistics_digest(
        SaltedStatistics(bytes(31) + b"1", b"x")
    )
