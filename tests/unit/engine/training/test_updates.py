"""Stored updates survive a restart, also across an upgrade."""

import hashlib
import struct
from io import BytesIO

import numpy as np
import pytest

from node.base.codec import encode
from node.base.crypto import merkle_root
from node.base.ml.normalization import NormLayer, Span
from node.core.averaging.fedavg import Buffers, Quantizer
from node.core.averaging.sum import Layout, Packer, RuleError
from node.edge.storage import FileSealer
from node.engine.training.files import TrainingFiles, input_name
from node.engine.training.records import read_record, record
from node.engine.training.updates import _StoredLayout
from node.ledger.contracts.training import Aggregation, LeafHash
from tests.tools.averaging import SEED, encode_update

JOB, BASE = b"j" * 32, b"b" * 32


def files_in(folder):
    return TrainingFiles(folder / "models", folder / "inputs", FileSealer(bytes(32)), print)


def packer_of(layout, new, seed=SEED):
    return Packer(layout, Quantizer(layout, np.zeros_like(new), new, 0), seed)


def records_of(content):
    file = BytesIO(content[1:])
    return [b"".join(record(sealed)) for sealed in iter(lambda: read_record(file), b"")]


@pytest.mark.parametrize("leaf_hash", LeafHash)
@pytest.mark.parametrize("bits", [8, 24])
def test_an_update_is_read_back_with_its_peak_and_clip_count(tmp_path, leaf_hash, bits):
    files, new = files_in(tmp_path), np.random.default_rng(0).random(600_000, np.float32) / 2
    new[-3:] = 5
    layout = Layout(new.size, aggregation=Aggregation(bits=bits), leaf_hash=leaf_hash)
    written = files.write_update(JOB, 1, BASE, 0, packer_of(layout, new)).encoded

    read = files.update(JOB, 1, 256, leaf_hash).encoded

    assert read.update.root == written.update.root == packer_of(layout, new).finish().update.root
    assert (read.peak_exponent, read.clipped) == (written.peak_exponent, written.clipped) == (3, 3)


def test_a_truncated_reordered_or_spliced_update_is_ignored(tmp_path):
    files, new = files_in(tmp_path), np.random.default_rng(0).random(800_000, np.float32)
    layout, path = Layout(new.size, aggregation=Aggregation(bits=24)), tmp_path / "inputs" / input_name(JOB, 1)
    files.write_update(JOB, 1, BASE, 0, packer_of(layout, new, bytes(32)))
    other = records_of(path.read_bytes())
    files.write_update(JOB, 1, BASE, 0, packer_of(layout, new))
    header, first, second, *rest, trailer = records_of(path.read_bytes())
    for records in (
        [header, first, second, *rest, trailer[:-1]],
        [header, first, second, *rest],
        [header, second, first, *rest, trailer],
        [header, other[1], second, *rest, trailer],
        [header, first, second, *rest, other[-1]],
    ):
        path.write_bytes(b"".join([b"\x03", *records]))
        assert files.update(JOB, 1, 256, LeafHash.SHA256) is None
    path.write_bytes(b"".join([b"\x03", header, first, second, *rest, trailer]))
    assert files.update(JOB, 1, 256, LeafHash.SHA256) is not None


def test_an_update_that_fails_in_its_last_block_leaves_no_file(tmp_path):
    new = np.zeros(800_000, np.float32)
    new[-1] = np.nan
    with pytest.raises(RuleError, match="not finite"):
        files_in(tmp_path).write_update(JOB, 1, BASE, 0, packer_of(Layout(new.size), new))
    assert list((tmp_path / "inputs").iterdir()) == []


def test_an_update_in_the_released_format_keeps_its_root(tmp_path):
    files, leaves = files_in(tmp_path), np.arange(-256, 256, dtype="<i4").reshape(2, 256)
    packed = leaves.view(np.uint8).reshape(-1, 4)[:, :3].tobytes()
    files.write_sealed(input_name(JOB, 1), struct.pack(">q32sqqqI32sI", 1, BASE, 2, 0, 0, 32, SEED, 1536) + packed)
    salts = [hashlib.blake2b(at.to_bytes(8, "big"), digest_size=16, key=SEED).digest() for at in range(2)]

    own = files.update(JOB, 1, 256, LeafHash.SHA256)

    assert (own.base, own.exponent) == (BASE, 2)
    assert own.encoded.update.root == merkle_root([salts[at] + leaves[at].tobytes() for at in range(2)])


def test_an_update_without_a_trailer_keeps_its_root(tmp_path):
    """The format of `cf12a14`, which stored the BatchNorm layers instead of the positions of their moments."""
    buffers, terms = Buffers((Span(300, 400),), (NormLayer(300, 350, 50),)), Aggregation(bits=8)
    length, model = 600_000 + buffers.added, np.zeros(600_000, np.float32)
    layout = Layout(length, aggregation=terms, wide=buffers.wide(length))
    update = encode_update(layout, model, model + 1e-3, 0, SEED, pooled=buffers.pooled).update
    released = encode(_StoredLayout(length, 256, 256, terms, buffers.pooled, buffers.spans))
    files, name, sealer = files_in(tmp_path), input_name(JOB, 1), FileSealer(bytes(32))
    sealed = [sealer.seal(name, struct.pack(">32sqqqI32s", BASE, 0, -9, 7, 32, SEED) + released + update.root)]
    for at in (0, 1 << 19):
        sealed.append(sealer.seal(f"{name} ({update.root.hex()}, byte {at})", update.packed[at : at + (1 << 19)]))
    (tmp_path / "inputs" / name).write_bytes(b"".join([b"\x02", *(part for one in sealed for part in record(one))]))

    read = files.update(JOB, 1, 256, LeafHash.SHA256).encoded

    assert (read.update.root, read.update.layout, read.peak_exponent, read.clipped) == (update.root, layout, -9, 7)


def test_chunks_are_read_back_unless_they_are_truncated_or_reordered(tmp_path):
    files, chunks = files_in(tmp_path), [b"first chunk", b"other chunk"]
    assert list(files.read_chunks("sum", 2)) == []
    files.write_chunks("sum", chunks)
    assert list(files.read_chunks("sum", 2)) == chunks
    (path,) = (tmp_path / "inputs").iterdir()
    content = path.read_bytes()
    assert b"chunk" not in content
    half = len(content) // 2
    for damaged in (content[:-1], content[:half], content[half:] + content[:half], b"\xff" * 8):
        path.write_bytes(damaged)
        assert list(files.read_chunks("sum", 2)) in ([], chunks[:1])
