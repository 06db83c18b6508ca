"""Whoever offers snapshots decides when its answers come: that ends neither who fetches nor its own snapshots."""

import asyncio
import threading
import time
from types import SimpleNamespace

import pytest

from node.base.codec import decode, encode
from node.base.ports import LinkError
from node.base.types import CertifiedHeader, Height, Instant, OrgId, Tip
from node.core.sync import SnapshotOffer
from node.edge.storage import SnapshotFiles
from node.engine.exchange import Fetcher
from node.engine.exchange.requests import Ask
from node.engine.sync import SnapshotSync, Terms
from node.engine.sync.requests import Offers, SnapshotChunkRequest, SnapshotHeadRequest, SnapshotsRequest
from node.ledger import system
from node.ledger.contracts.sharing import Register
from node.ledger.light_client import build_path
from node.ledger.snapshot import CHUNK_BYTES, SnapshotHead, parts_digest
from tests.tools.founding import Founding, MemoryChain
from tests.tools.snapshots import cut

PEER = OrgId("bob")
REQUESTS = (SnapshotsRequest, SnapshotHeadRequest, SnapshotChunkRequest)
SPEED = 10
"""Of the machine's clock against the test's."""
SMALL_CHUNK_BYTES = 1_000


class FastClock:
    def now(self):
        return Instant(int(time.monotonic() * 1_000 * SPEED), 0)


class Peer:
    """Hands each request to the test, which answers when it likes."""

    def __init__(self):
        self.asked = asyncio.Queue()

    async def fetch(self, peer, request):
        answer = asyncio.get_running_loop().create_future()
        ask = decode(Ask, request)
        (kind,) = (kind for kind in REQUESTS if kind.__name__ == ask.kind)
        self.asked.put_nowait((decode(kind, ask.body), answer))
        yield await answer


class Behind:
    """What a sync needs of the engine of a member without any block."""

    def __init__(self, tip):
        self.replica = SimpleNamespace(
            height=Height(0), tips={PEER: tip}, may_reach=lambda height: True, is_behind=lambda blocks: False
        )
        self.installed = asyncio.get_running_loop().create_future()
        self.takes_blocks = asyncio.Event()

    def hold_blocks(self, active):
        if not active:
            self.takes_blocks.set()

    async def rebase(self, base):
        self.installed.set_result(base.certified.block.header.height)
        return True


class SlowFiles(SnapshotFiles):
    """Begins to write a head when it is told to, on its worker thread; the loop goes on."""

    def __init__(self, folder):
        super().__init__(folder)
        self.begun, self.may_write, self.dropped = (threading.Event() for _ in range(3))
        self.is_written = False

    def begin_incoming(self, head, *, same):
        self.begun.set()
        assert self.may_write.wait(20)
        super().begin_incoming(head, same=same)
        self.is_written = True

    def drop_incoming(self):
        super().drop_incoming()
        if self.is_written:
            self.dropped.set()


async def accept_history(path):
    """tests/members/test_checkpoints.py tests the real check."""


def sync_of(chain, engine, peer, snapshot_store, *, every=0, make=None):
    return SnapshotSync(
        genesis=chain.founding.genesis,
        verify=chain.founding.verify,
        verify_history=accept_history,
        engine=engine,
        fetcher=Fetcher(OrgId("ada"), peer, FastClock(), tuple, lambda org, reason: None),
        snapshot_store=snapshot_store,
        make=make,
        prune=None,
        clock=FastClock(),
        terms=Terms(every=every, behind_max=1),
        log=lambda text: None,
        on_fault=lambda org, reason: None,
    )


def offers_of(*heads):
    return encode(Offers(tuple(SnapshotOffer(head.height, parts_digest(head.parts)) for head in heads)))


def snapshot_of(chain, chunk_bytes):
    """(head, chunks) of the chain's state, cut as somebody likes: any cut gives the state's root."""
    headers = {one.block.header.height: CertifiedHeader(one.block.header, one.certificate) for one in chain.certified}
    path = build_path(system.set_history(chain.state), headers.get, Height(chain.height))
    parts, chunks = cut(chain.state.values, chunk_bytes)
    return SnapshotHead(path, chain.certified[-1], chain.executed[-1].receipts, parts), chunks


async def test_a_head_that_comes_when_another_snapshot_is_wanted_opens_nothing(tmp_path):
    chain, snapshots = MemoryChain(Founding()), {}
    for number, chunk_bytes in enumerate((CHUNK_BYTES, SMALL_CHUNK_BYTES), start=1):
        call = Register(f"d{number}", chain.founding.chain)
        chain.extend(chain.founding.transaction("ada", number, "sharing", "register", call))
        snapshots[number] = snapshot_of(chain, chunk_bytes)
    small, large = (len(snapshots[height][1]) for height in (1, 2))
    assert small == 1 < large
    offers = offers_of(*(head for head, _ in snapshots.values()))
    peer, engine = Peer(), Behind(Tip(Height(9), chain.founding.chain, Height(9)))
    sync = sync_of(chain, engine, peer, SnapshotFiles(tmp_path))

    async def lie():
        _, unanswered = await peer.asked.get()
        _, asked_again = await peer.asked.get()
        asked_again.set_result(offers)
        first, head_of_first = await peer.asked.get()
        unanswered.set_exception(LinkError("refused"))
        second, head_of_second = await peer.asked.get()
        assert (first, second) == (SnapshotHeadRequest(Height(2)), SnapshotHeadRequest(Height(1)))
        head_of_first.set_result(encode(snapshots[2][0]))
        head_of_second.set_result(encode(snapshots[1][0]))
        refused = set()
        while True:
            match await peer.asked.get():
                case SnapshotsRequest(), answer:
                    answer.set_result(offers)
                case SnapshotHeadRequest(height), answer:
                    answer.set_result(encode(snapshots[height][0]))
                case SnapshotChunkRequest(height, index), answer if index in refused:
                    answer.set_result(snapshots[height][1][0])
                case SnapshotChunkRequest(_, index), answer:
                    refused.add(index)
                    answer.set_exception(LinkError("refused"))

    async with asyncio.timeout(30), asyncio.TaskGroup() as group:
        work = [group.create_task(sync.run()), group.create_task(lie())]
        assert await engine.installed == 1
        for task in work:
            task.cancel()


async def test_a_snapshot_that_is_given_up_while_its_head_is_written_keeps_no_own_one_from_being_made(tmp_path):
    chain = MemoryChain(Founding())
    chain.extend(chain.founding.transaction("ada", 1, "sharing", "register", Register("d1", chain.founding.chain)))
    head, _ = snapshot_of(chain, CHUNK_BYTES)
    peer, engine = Peer(), Behind(Tip(Height(9), chain.founding.chain, Height(9)))
    snapshot_store, made = SlowFiles(tmp_path), []

    def make(cancelled):
        made.append(engine.replica.height)
        return lambda: None

    sync = sync_of(chain, engine, peer, snapshot_store, every=1, make=make)
    async with asyncio.timeout(30), asyncio.TaskGroup() as group:
        work = group.create_task(sync.run())
        _, asked = await peer.asked.get()
        asked.set_result(offers_of(head))
        _, opened = await peer.asked.get()
        opened.set_result(encode(head))
        await asyncio.to_thread(snapshot_store.begun.wait)
        # Blocks were faster.
        engine.replica.height = Height(9)
        await engine.takes_blocks.wait()
        snapshot_store.may_write.set()
        await asyncio.to_thread(snapshot_store.dropped.wait)
        sync.on_block(Height(9), None)
        work.cancel()
    assert made == [9]


async def test_a_restart_after_an_error_releases_the_blocks_and_makes_snapshots_again(tmp_path):
    chain = MemoryChain(Founding())
    chain.extend(chain.founding.transaction("ada", 1, "sharing", "register", Register("d1", chain.founding.chain)))
    head, chunks = snapshot_of(chain, CHUNK_BYTES)
    peer, engine = Peer(), Behind(Tip(Height(9), chain.founding.chain, Height(9)))
    holds, cancelled = [], []
    engine.hold_blocks = holds.append

    class Unwritable(SnapshotFiles):
        def add_incoming(self, index, chunk):
            raise PermissionError("not allowed")

    def make(is_cancelled):
        cancelled.append(is_cancelled())
        return lambda: None

    async def serve():
        while True:
            match await peer.asked.get():
                case _, answer if answer.done():
                    pass
                case SnapshotsRequest(), answer:
                    answer.set_result(offers_of(head))
                case SnapshotHeadRequest(), answer:
                    answer.set_result(encode(head))
                case SnapshotChunkRequest(_, index), answer:
                    answer.set_result(chunks[index])

    sync = sync_of(chain, engine, peer, Unwritable(tmp_path), every=1, make=make)
    tasks = [asyncio.create_task(serve())]
    try:
        with pytest.raises(ExceptionGroup):
            await sync.run()
        assert holds == [True, False]

        engine.replica.height = Height(9)
        tasks.append(asyncio.create_task(sync.run()))
        await asyncio.sleep(0)
        sync.on_block(Height(9), None)
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)

    assert cancelled == [False]
