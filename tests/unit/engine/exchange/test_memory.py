"""What was fetched is freed by reference counting: the daemon runs the garbage collector rarely."""

import asyncio
import gc
import weakref
from contextlib import suppress
from hashlib import sha256

import pytest

from node.base.ports import LinkError
from node.base.types import Digest, OrgId
from node.edge.vault import ChunkStorage
from node.engine.exchange import CorruptSources, File, Search
from node.engine.transfer.requests import Keeping
from node.engine.transfer.target import DownloadTarget
from tests.tools.links import Archive, Links, PartsRequest

BOB = OrgId("bob")
CONTENT = b"content"


@pytest.fixture(autouse=True)
def without_collector():
    gc.disable()
    yield
    gc.enable()


async def settle():
    # A worker thread still refers to its function and arguments for a moment after it has delivered the result.
    await asyncio.get_running_loop().shutdown_default_executor()


class SlowDisk(File):
    def __init__(self):
        super().__init__(PartsRequest(0, 1), Digest(sha256(CONTENT).digest()), 100)
        self.writing = asyncio.Event()

    async def take(self, index, message):
        self.writing.set()
        await asyncio.Event().wait()


@pytest.mark.parametrize("way", ["direct", "early", "relayed", "false data"])
async def test_a_finished_fetch_frees_its_piece(way):
    links = Links("ada", "bob", "cid")
    links["bob"].serve(Archive([b"false" if way == "false data" else CONTENT]).served())
    piece = File(PartsRequest(0, 1), Digest(sha256(CONTENT).digest()), 100)
    if way == "early":
        links["ada"].fetcher.ask_early(BOB, PartsRequest(0, 1))
    if way == "relayed":
        links.cut.add(("ada", "bob"))

    with suppress(CorruptSources):
        await links["ada"].fetcher.fetch(Search(piece, lambda: [BOB]))
    reference = weakref.ref(piece)
    del piece
    await settle()

    assert reference() is None


async def test_a_broken_link_does_not_keep_the_piece():
    links, piece = Links("ada", "bob"), File(PartsRequest(0, 1), Digest(sha256(CONTENT).digest()), 100)
    links["bob"].serve(Archive([CONTENT]).served())
    error = LinkError("bob disconnected")

    def break_once(sender, receiver, message):
        links.tamper = lambda sender, receiver, message: message
        # Like the transport, this refers to the error from a frame of its traceback.
        raise error

    links.tamper = break_once
    await links["ada"].fetcher.fetch(Search(piece, lambda: [BOB]))
    reference = weakref.ref(piece)
    del piece
    await settle()

    assert reference() is None


async def test_a_cancelled_fetch_frees_its_piece():
    links, piece = Links("ada", "bob"), SlowDisk()
    links["bob"].serve(Archive([CONTENT]).served())
    work = asyncio.create_task(links["ada"].fetcher.fetch(Search(piece, lambda: [BOB])))
    await piece.writing.wait()

    work.cancel()
    await asyncio.wait([work])
    reference = weakref.ref(piece)
    del piece, work
    await settle()

    assert reference() is None


def test_the_state_of_a_data_set_download_is_freed(tmp_path):
    goal = DownloadTarget(Keeping("bob/rows", 1), (), ChunkStorage(str(tmp_path)), lambda: [BOB])
    reference = weakref.ref(goal)

    del goal

    assert reference() is None
