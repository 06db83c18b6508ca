"""Stored updates survive a restart, also across an upgrade."""

import hashlib
import struct

import numpy as np
import pytest

from node.base.crypto import merkle_root
from node.core.averaging.fedavg import Buffers
from node.core.averaging.sum import Layout
from node.edge.storage import FileSealer
from node.engine.training.files import TrainingFiles, input_name
from node.engine.training.updates import OwnUpdate, _StoredLayout
from node.ledger.contracts.training import Aggregation, LeafHash
from node.ml.normalization import NormLayer, Span
from tests.tools.averaging import SEED, encode_update

JOB, BASE = b"j" * 32, b"b" * 32


def files_in(folder):
    return TrainingFiles(folder / "models", folder / "inputs", FileSealer(bytes(32)), print)


@pytest.mark.parametrize("leaf_hash", LeafHash)
def test_an_update_is_read_back_unless_it_is_truncated(tmp_path, leaf_hash):
    files, new = files_in(tmp_path), np.random.default_rng(0).random(600_000, np.float32)
    layout = Layout(new.size, aggregation=Aggregation(bits=8), leaf_hash=leaf_hash)
    encoded = encode_update(layout, np.zeros_like(new), new, 0, SEED)
    files.write_update(JOB, 1, OwnUpdate(BASE, 0, encoded))
    assert files.update(JOB, 1, 256, leaf_hash).encoded.update.root == encoded.update.root
    (path,) = (tmp_path / "inputs").iterdir()
    path.write_bytes(path.read_bytes()[:-1])
    assert files.update(JOB, 1, 256, leaf_hash) is None


def test_an_update_in_the_released_format_keeps_its_root(tmp_path):
    files, leaves = files_in(tmp_path), np.arange(-256, 256, dtype="<i4").reshape(2, 256)
    packed = leaves.view(np.uint8).reshape(-1, 4)[:, :3].tobytes()
    files.write_sealed(input_name(JOB, 1), struct.pack(">q32sqqqI32sI", 1, BASE, 2, 0, 0, 32, SEED, 1536) + packed)
    salts = [hashlib.blake2b(at.to_bytes(8, "big"), digest_size=16, key=SEED).digest() for at in range(2)]

    own = files.update(JOB, 1, 256, LeafHash.SHA256)

    assert (own.base, own.exponent) == (BASE, 2)
    assert own.encoded.update.root == merkle_root([salts[at] + leaves[at].tobytes() for at in range(2)])


def test_an_update_that_was_stored_with_its_batchnorm_layers_keeps_its_root(tmp_path, monkeypatch):
    """Earlier releases stored the layers instead of the positions of their moments."""
    buffers, terms = Buffers((Span(300, 400),), (NormLayer(300, 350, 50),)), Aggregation(bits=8)
    length, model = 1000 + buffers.added, np.zeros(1000, np.float32)
    layout = Layout(length, aggregation=terms, wide=buffers.wide(length))
    encoded = encode_update(layout, model, model + 1e-3, 0, SEED, pooled=buffers.pooled)
    released = _StoredLayout(length, 256, 256, terms, buffers.pooled, buffers.spans)
    monkeypatch.setattr(_StoredLayout, "of", lambda layout: released)
    files = files_in(tmp_path)
    files.write_update(JOB, 1, OwnUpdate(BASE, 0, encoded))

    update = files.update(JOB, 1, 256, LeafHash.SHA256).encoded.update

    assert (update.root, update.layout) == (encoded.update.root, layout)


def test_chunks_are_read_back_unless_they_are_truncated_or_reordered(tmp_path):
    files, chunks = files_in(tmp_path), [b"first chunk", b"other chunk"]
    assert files.read_chunks("sum", 2) is None
    files.write_chunks("sum", chunks)
    assert files.read_chunks("sum", 2) == chunks
    (path,) = (tmp_path / "inputs").iterdir()
    content = path.read_bytes()
    assert b"chunk" not in content
    half = len(content) // 2
    for damaged in (content[:-1], content[:half], content[half:] + content[:half], b"\xff" * 8):
        path.write_bytes(damaged)
        assert files.read_chunks("sum", 2) is None
