"""Where a block is written, on the loop or the writer's thread, and which blocks share a transaction."""

import asyncio
import shutil
import sqlite3
from collections.abc import AsyncIterator
from contextlib import closing
from dataclasses import replace
from functools import partial
from pathlib import Path
from threading import Event, get_ident

import pytest

from node.edge.storage.errors import StoreError
from node.edge.storage.reader import SqliteReader
from node.edge.storage.sqlite import FEW_ROWS, SqliteStore
from node.edge.storage.writer import BATCH_BLOCKS_MAX, LOG_BLOCKS, LOG_BYTES_KEPT
from node.ledger.genesis import genesis_writes
from node.ledger.tree import state_root
from node.ledger.verification import verify_chain
from node.testing.signing import verify_hash
from tests.tools.founding import Founding, MemoryChain

BLOCKS = 2
MANY = tuple((b"many/%04d" % number, b"value") for number in range(FEW_ROWS))


async def open_store(path: Path, founding: Founding) -> SqliteStore:
    return await SqliteStore.open(path, founding.chain, genesis_writes(founding.genesis))


async def extend(store: SqliteStore, chain: MemoryChain, *, durable: bool = True, many: bool = False) -> None:
    executed = chain.extend()
    writes = replace(executed.writes, state=MANY) if many else executed.writes
    await store.commit(chain.certified[-1], executed.receipts, writes, durable=durable)


@pytest.fixture
async def written(tmp_path: Path) -> AsyncIterator[tuple[SqliteStore, MemoryChain]]:
    chain = MemoryChain(Founding())
    async with await open_store(tmp_path / "ledger.sqlite", chain.founding) as store:
        for _ in range(BLOCKS):
            await extend(store, chain)
        yield store, chain


async def test_the_log_gives_back_what_a_large_write_took(written: tuple[SqliteStore, MemoryChain]) -> None:
    store, chain = written
    log = store._path.with_name("ledger.sqlite-wal")
    executed = chain.extend()
    large = replace(executed.writes, state=((b"large", bytes(3 * LOG_BYTES_KEPT)),))
    await store.commit(chain.certified[-1], executed.receipts, large)
    assert log.stat().st_size > 3 * LOG_BYTES_KEPT

    for _ in range(2 * LOG_BLOCKS):
        await extend(store, chain)

    assert log.stat().st_size <= LOG_BYTES_KEPT


@pytest.mark.parametrize(("durable", "many"), [(True, False), (False, True)])
async def test_what_is_synced_or_large_is_written_on_a_thread_of_its_own(
    written: tuple[SqliteStore, MemoryChain], durable: bool, many: bool
) -> None:
    store, chain = written
    threads: set[int] = set()
    store._writer.here.set_trace_callback(partial(note_writer, threads))
    await extend(store, chain, durable=durable, many=many)

    assert threads
    assert get_ident() not in threads
    assert store.chain.height() == BLOCKS + 1


def note_writer(threads: set[int], words: str) -> None:
    if words.startswith("INSERT"):
        threads.add(get_ident())


@pytest.mark.parametrize(("row", "durable"), [(0, True), (3, False), (3, True)])
async def test_what_was_committed_is_read_as_it_was_while_the_thread_writes(
    written: tuple[SqliteStore, MemoryChain], row: int, durable: bool
) -> None:
    """Also a row of blocks that only the writing connection has seen until then."""
    store, chain = written
    for _ in range(row):
        await extend(store, chain, durable=False)
    begun, may_end = Event(), Event()
    store._writer.here.create_function("wait_until_it_was_read", 0, lambda: begun.set() or may_end.wait(60))
    store._writer.here.execute(
        "CREATE TEMP TRIGGER held AFTER INSERT ON blocks BEGIN SELECT wait_until_it_was_read(); END"
    )
    commit = asyncio.ensure_future(extend(store, chain, durable=durable, many=True))
    assert await asyncio.to_thread(begun.wait, 60)
    try:
        assert store.chain.height() == BLOCKS + row
        assert store.state.get(b"many/0000") is None
    finally:
        may_end.set()
    await commit
    assert store.chain.height() == BLOCKS + row + 1
    assert store.state.get(b"many/0000") == b"value"


async def test_blocks_that_need_not_be_durable_share_a_transaction(written: tuple[SqliteStore, MemoryChain]) -> None:
    store, chain = written
    asked: list[str] = []
    store._writer.here.set_trace_callback(asked.append)
    for _ in range(2 * BATCH_BLOCKS_MAX):
        await extend(store, chain, durable=False)
        assert store.chain.height() == chain.height

    assert asked.count("BEGIN IMMEDIATE") == 2


async def test_the_log_is_brought_into_the_database_little_by_little(tmp_path: Path) -> None:
    chain, path, alone = MemoryChain(Founding()), tmp_path / "ledger.sqlite", tmp_path / "without-log.sqlite"
    async with await open_store(path, chain.founding) as store:
        for _ in range(LOG_BLOCKS):
            await extend(store, chain)
        shutil.copy(path, alone)
    with closing(SqliteReader(alone)) as other:
        assert other.height() == LOG_BLOCKS - 1, "the genesis state was the first write"


async def test_a_block_counts_though_the_log_cannot_be_brought_over(
    written: tuple[SqliteStore, MemoryChain],
) -> None:
    store, chain = written
    refused: list[str] = []

    def refuse(action: int, name: str | None, *_: str | None) -> int:
        if action != sqlite3.SQLITE_PRAGMA or name != "wal_checkpoint":
            return sqlite3.SQLITE_OK
        refused.append(name)
        return sqlite3.SQLITE_DENY

    store._writer.here.set_authorizer(refuse)
    for _ in range(LOG_BLOCKS):
        await extend(store, chain)
    assert refused
    assert store.chain.height() == chain.height


async def test_another_connection_sees_a_row_when_it_ends(tmp_path: Path) -> None:
    chain, path = MemoryChain(Founding()), tmp_path / "ledger.sqlite"
    async with await open_store(path, chain.founding) as store:
        ends = [
            partial(extend, store, chain, durable=True),
            store.sync,
            partial(asyncio.sleep, 0),
        ]
        for end in ends:
            await extend(store, chain, durable=False)
            with closing(SqliteReader(path)) as other:
                assert other.height() == chain.height - 1
            await end()
            with closing(store.frozen()) as frozen:
                assert frozen.height() == store.chain.height() == chain.height
                assert state_root(frozen) == state_root(store.state)


async def test_who_lost_a_row_writes_nothing_after_it(tmp_path: Path) -> None:
    """The member that goes on would else leave a gap: it believes that it has these blocks."""
    chain, path = MemoryChain(Founding()), tmp_path / "ledger.sqlite"
    async with await open_store(path, chain.founding) as store:
        await extend(store, chain, durable=True)
        await extend(store, chain, durable=False)
        await extend(store, chain, durable=False)
        store._writer.here.execute(
            "CREATE TEMP TRIGGER full AFTER INSERT ON blocks BEGIN SELECT raise(ABORT, 'disk is full'); END"
        )
        with pytest.raises(StoreError, match="disk is full"):
            await extend(store, chain, durable=False)
        assert store.chain.height() == 1
        for durable in (False, True):
            with pytest.raises(StoreError, match="restart the member"):
                await extend(store, chain, durable=durable)
        with pytest.raises(StoreError, match="restart the member"):
            await store.sync()
    async with await open_store(path, chain.founding) as store:
        assert store.chain.height() == 1
        for certified, executed in list(zip(chain.certified, chain.executed, strict=True))[1:]:
            await store.commit(certified, executed.receipts, executed.writes)
        assert verify_chain(chain.founding.genesis, store.chain, verify_hash).height == chain.height
