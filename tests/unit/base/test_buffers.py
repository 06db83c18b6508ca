"""Recycled pages and spools."""

import gc
import os
import random
import sys

import pytest

from node.base.buffers.pages import PAGE_BYTES, release_pages, take_pages
from node.base.buffers.spool import RECORD_BYTES_MAX, Spool


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux can move pages")
def test_pages_are_reused_only_after_their_last_view_is_gone():
    gc.collect()
    release_pages()
    view = take_pages(PAGE_BYTES)[:4]
    view[:] = b"kept"

    other = take_pages(PAGE_BYTES)
    assert other[:4] == bytes(4)
    del view
    assert take_pages(3 * PAGE_BYTES)[:4] == b"kept"


def test_a_spool_reads_like_memory(tmp_path):
    rng = random.Random(0)
    content = rng.randbytes(2 * RECORD_BYTES_MAX + 17)
    spool = Spool(tmp_path, len(content))

    for at in (slice(1_000, None), slice(0, 3), slice(3, 1_000), slice(0, 3)):
        spool[at] = content[at]

    assert spool[:] == content
    for _ in range(20):
        at = slice(rng.randrange(len(content)), rng.randrange(len(content) + 100))
        assert bytes(spool[at]) == content[at]


def test_a_spool_is_nameless_encrypted_and_authenticated(tmp_path):
    spool = Spool(tmp_path, 64)
    spool[:] = b"unmasked" * 8
    stored = os.pread(spool._file.fileno(), 64, 0)

    os.pwrite(spool._file.fileno(), bytes([stored[0] ^ 1]), 0)

    assert list(tmp_path.iterdir()) == []
    assert b"unmasked" not in stored
    with pytest.raises(OSError, match="damaged"):
        spool[:]
