"""Chunks of leaves: what was committed is accepted, everything else is refused in words."""

import hashlib
from dataclasses import replace

import numpy as np
import pytest
from blake3 import blake3

from node.base.codec import decode, encode
from node.base.ports import BadChunk
from node.base.types import Digest
from node.core.averaging import SaltedStatistics, statistics_digest
from node.core.averaging.sum import Layout, Result, open_result_chunk, open_update_chunk
from node.core.averaging.sum.layout import CHUNK_VALUES
from node.core.averaging.sum.leaves import ResultChunk, UpdateChunk, salt_of
from node.ledger.contracts.training import Aggregation, LeafHash
from tests.tools.averaging import packed24, result_of, update_of

SEED = bytes(range(32))
LEAVES = 11
LAYOUT = Layout(LEAVES * 256)


def update(seed=SEED, leaves=LEAVES):
    values = np.random.default_rng(0).integers(-(2**21), 2**21, leaves * 256, dtype=np.int32)
    return update_of(values, seed=seed)


def test_every_run_of_leaves_opens_to_its_values():
    own = update()
    for start in range(LEAVES):
        for stop in range(start + 1, LEAVES + 1):
            chunk = open_update_chunk(LAYOUT, own.chunk(start, stop), own.root, start, stop)
            assert chunk.values == own.leaves(start, stop)


def test_a_short_chunk_is_refused():
    own = update()
    with pytest.raises(BadChunk, match="expected 112 bytes of salts, got 32"):
        open_update_chunk(LAYOUT, own.chunk(2, 4), own.root, 2, 9)


def test_the_seed_hides_equal_updates():
    assert update().root != update(bytes(32)).root
    assert salt_of(SEED, 0) != salt_of(SEED, 1)


def crafted(**change):
    return encode(replace(decode(UpdateChunk, update().chunk(2, 5)), **change))


@pytest.mark.parametrize(
    ("chunk", "words"),
    [
        (b"junk", "malformed update chunk"),
        (crafted()[:-1], "malformed update chunk"),
        (crafted()[:900], "malformed update chunk"),
        (crafted() + bytes(32), "malformed update chunk"),
        (crafted(start=3), "expected a chunk at leaf"),
        (crafted(start=-1), "expected a chunk at leaf"),
        (crafted(values=packed24(np.zeros(3 * 256, dtype=np.int32))), "does not match the commitment"),
        (crafted(values=b""), "bytes of leaves"),
        (crafted(values=bytes(3 * 255)), "bytes of leaves"),
        (crafted(values=bytes(10)), "bytes of leaves"),
        (crafted(values=bytes(3 * 256 * 4)), "bytes of leaves"),
        (crafted(values=b"\x00\x00\x20" * 768), "22 bits"),
        (crafted(salts=bytes(3 * 16)), "does not match the commitment"),
        (crafted(salts=bytes(16)), "salts"),
        (crafted(proof=()), "does not match the commitment"),
        (crafted(proof=(Digest(bytes(32)),) * 50), "does not match the commitment"),
    ],
)
def test_crafted_chunks_of_an_update_are_refused(chunk, words):
    with pytest.raises(BadChunk, match=words):
        open_update_chunk(LAYOUT, chunk, update().root, 2, 5)


def test_a_chunk_of_another_update_is_refused():
    with pytest.raises(BadChunk, match="does not match the commitment"):
        open_update_chunk(LAYOUT, update(bytes(32)).chunk(0, 3), update().root, 0, 3)


def test_results_open_to_their_values_and_nothing_else():
    values = np.arange(5 * 256, dtype=np.int32) - 5
    result = result_of(values, start=3)
    (sent,) = result.chunks
    assert open_result_chunk(LAYOUT, sent.message, result.root, (3, 8), 3, 8).values == values.tobytes()
    good = decode(ResultChunk, sent.message)
    for bad, words in [
        (replace(good, start=4), "expected a chunk at leaf"),
        (replace(good, values=bytes(len(good.values))), "does not match the reported sum"),
        (replace(good, values=good.values[:-1]), "bytes of leaves"),
        (replace(good, values=bytes(4 * 256 * 9)), "bytes of leaves"),
    ]:
        with pytest.raises(BadChunk, match=words):
            open_result_chunk(LAYOUT, encode(bad), result.root, (3, 8), 3, 8)
    with pytest.raises(BadChunk, match="malformed sum chunk"):
        open_result_chunk(LAYOUT, b"", result.root, (3, 8), 3, 8)


def test_an_empty_result_has_a_root():
    assert Result.of(LAYOUT, 3, 3, []).root == hashlib.sha256().digest()


@pytest.mark.parametrize("leaf", [256, 1_024, 16_384])
def test_chunks_cover_a_run_once_and_fit_a_transfer(leaf):
    full = CHUNK_VALUES // leaf
    bounds = Layout(3 * CHUNK_VALUES, leaf, leaf).chunks(5, 5 + 2 * full + 1)
    assert bounds[0][0] == 5
    assert [stop for _, stop in bounds[:-1]] == [start for start, _ in bounds[1:]]
    assert bounds[-1][1] == 5 + 2 * full + 1
    (big,) = result_of(np.zeros(CHUNK_VALUES, dtype=np.int32), leaf).chunks
    assert len(big.message) < (2 << 20) - 4096


def test_larger_leaves_open_to_their_values():
    values = np.random.default_rng(0).integers(-(2**21), 2**21, 5 * 1_024, dtype=np.int32)
    layout = Layout(values.size, 1_024, 1_024)
    own, result = update_of(values, layout), result_of(values, 1_024)
    assert open_update_chunk(layout, own.chunk(1, 4), own.root, 1, 4).values == packed24(values[1_024 : 4 * 1_024])
    assert open_result_chunk(layout, result.chunks[0].message, result.root, (0, 5), 0, 5).values == values.tobytes()


def node_hash(left, right):
    return hashlib.sha256(b"\x01" + left + right).digest()


@pytest.mark.parametrize("leaf", [256, 16_384])
@pytest.mark.parametrize(("leaf_hash", "function"), [(LeafHash.SHA256, hashlib.sha256), (LeafHash.BLAKE3, blake3)])
def test_roots_match_an_independent_computation(leaf_hash, function, leaf):
    rows = np.random.default_rng(0).integers(-(2**21), 2**21, (3, leaf), dtype="<i4")
    salts = [hashlib.blake2b(at.to_bytes(8, "big"), digest_size=16, key=SEED).digest() for at in range(3)]
    layout = Layout(rows.size, leaf, leaf, Aggregation(bits=24), leaf_hash=leaf_hash)

    def root(leaves):
        first, second, third = (function(b"\x00" + content).digest() for content in leaves)
        return node_hash(node_hash(first, second), third)

    assert update_of(rows.ravel(), layout).root == root(salts[at] + packed24(rows[at]) for at in range(3))
    assert result_of(rows.ravel(), leaf, leaf_hash=leaf_hash).root == root(row.tobytes() for row in rows)


@pytest.mark.parametrize(("agreed", "other"), [tuple(LeafHash), tuple(reversed(LeafHash))])
def test_chunks_verify_only_with_the_hash_of_their_commitment(agreed, other):
    values, layout = np.arange(LEAVES * 256, dtype=np.int32), replace(LAYOUT, leaf_hash=agreed)
    own, result = update_of(values, layout), result_of(values, leaf_hash=agreed)
    update_chunk = (own.chunk(2, 5), own.root, 2, 5)
    sum_chunk = (result.chunks[0].message, result.root, (0, LEAVES), 0, LEAVES)

    assert open_update_chunk(layout, *update_chunk).values == own.leaves(2, 5)
    assert open_result_chunk(layout, *sum_chunk).values == values.tobytes()
    with pytest.raises(BadChunk, match="does not match the commitment"):
        open_update_chunk(replace(layout, leaf_hash=other), *update_chunk)
    with pytest.raises(BadChunk, match="does not match the reported sum"):
        open_result_chunk(replace(layout, leaf_hash=other), *sum_chunk)


def test_the_salt_changes_a_statements_digest():
    assert statistics_digest(SaltedStatistics(bytes(32), b"x")) != statistics_digest(
        SaltedStatistics(bytes(31) + b"1", b"x")
    )
