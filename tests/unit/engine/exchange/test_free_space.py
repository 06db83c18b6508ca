"""Downloads from peers leave the same space free for the ledger."""

import shutil
from hashlib import sha256
from types import SimpleNamespace

import pytest

from node.base.free_space import FREE_BYTES_MIN, NoSpace
from node.base.types import Digest, OrgId
from node.edge.vault import ChunkStorage, chunk_digest
from node.engine.containment import contain_errors
from node.engine.exchange import PIECE_BYTES, File
from node.engine.transfer.requests import Fetching
from node.engine.transfer.target import DownloadTarget


def leave_available(monkeypatch, size_bytes):
    monkeypatch.setattr(shutil, "disk_usage", lambda _path: SimpleNamespace(free=FREE_BYTES_MIN + size_bytes))


async def test_file_download_ends_when_it_outgrows_the_available_space(tmp_path, monkeypatch):
    first, rest = bytes(PIECE_BYTES), b"rest"
    file = File(None, Digest(sha256(first + rest).digest()), 2 * PIECE_BYTES, folder=tmp_path / "not" / "yet")
    leave_available(monkeypatch, PIECE_BYTES + 3)
    await file.take(0, first)

    with contain_errors(lambda _error: None) as attempt:
        await file.take(0, rest)

    assert isinstance(attempt.error, NoSpace)
    leave_available(monkeypatch, PIECE_BYTES + 4)
    assert await file.take(0, rest)


async def test_data_set_chunk_is_stored_only_if_it_leaves_the_floor(tmp_path, monkeypatch):
    digests, place = [chunk_digest(b"chunk")], ChunkStorage(str(tmp_path / "chunks"))
    target = DownloadTarget(Fetching(Digest(bytes(32))), digests, place, lambda: [OrgId("bob")])
    leave_available(monkeypatch, 4)

    with pytest.raises(NoSpace, match="256 MiB stay free for the ledger"):
        await target.take(0, b"chunk")

    assert await target.find_missing() == 1
    leave_available(monkeypatch, 5)
    assert await target.take(0, b"chunk")
