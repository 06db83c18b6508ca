"""Stores the ledger in one SQLite file. Each block is written and synced in one transaction, or not at all.

Only one connection writes, because SQLite's write-ahead log once had a bug that damaged files with two writers.
`Writer` uses it on a thread of its own, except for small blocks that need no sync. `SqliteReader` reads through
the same connection, which keeps its cache, and through another one while the thread writes.

=================================  ============================================
table                              contents
=================================  ============================================
``meta(key, value)``               `schema` (version of the tables), `chain`, `base` (lowest complete block), `syncs`
``blocks(height, digest, block, certificate)``
``headers(height, header, certificate)``  for blocks below the base: pruned ones, and those that a trust path needs
``receipts(height, idx, receipt)`` in the order of the block's transactions
``transactions(id, height, idx)``  the block and position of each transaction
``state(key, value)``              the state after the latest block
``pages(number, keys)``            the lower levels of the state's Merkle tree; the upper ones are computed from them
=================================  ============================================
"""

import asyncio
import sqlite3
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import AsyncExitStack, suppress
from functools import partial
from pathlib import Path
from types import TracebackType
from typing import Self

from node.base.codec import encode
from node.base.messages import Message
from node.base.ports import NewBase, Writes
from node.base.shielding import shielded
from node.base.top_levels import TopLevels
from node.base.types import CertifiedBlock, CertifiedHeader, Digest, Height, Receipt
from node.edge.storage.errors import StoreDamaged, StoreError, StoreForeign, database_error
from node.edge.storage.reader import SCHEMA, TABLES, SqliteReader
from node.edge.storage.writer import Statement, Writer
from node.ledger.tree import state_root

PRUNED_AT_ONCE = 200
FEW_ROWS = 64
"""A block that writes more rows than this is written on the writer's thread, so that the event loop can do other
work."""
_BY_HEIGHT = ("blocks", "receipts", "transactions")
_REPLACED = ("blocks", "headers", "receipts", "transactions", "state", "pages")


class SqliteStore:
    """Implements the `Store` interface. Create it with `open`, only once at a time for each database."""

    def __init__(self, path: Path, writer: Writer, reader: SqliteReader) -> None:
        self._path = path
        self._writer = writer
        self._reader = reader
        self._writing = asyncio.Lock()
        self._top_levels = reader.top_levels

    @classmethod
    async def open(cls, path: Path, chain: Digest, founding: Writes) -> Self:
        """Open the chain's database. If there is none, create it with the genesis state `founding`.

        Raises `StoreForeign` for another chain's database, `StoreDamaged` if the state does not match the last block,
        `StoreError` if the disk fails.
        """
        async with AsyncExitStack() as opened:
            writer = Writer(path)
            await writer.begin()
            opened.push_async_callback(writer.close)
            if await _is_empty(path, writer):
                await _create(writer, chain, founding)
            reader = SqliteReader(path)
            opened.callback(reader.close)
            if reader.chain_id() != chain:
                raise StoreForeign(f"{path} holds a different chain than the genesis file: use one folder per network")
            writer.hold()
            reader.begin(writer.here)
            _check_top_levels(reader, founding)
            store = cls(path, writer, reader)
            opened.pop_all()
        return store

    @property
    def state(self) -> SqliteReader:
        """Reads the state."""
        return self._reader

    @property
    def chain(self) -> SqliteReader:
        """Reads the chain."""
        return self._reader

    def frozen(self) -> SqliteReader:
        """A point-in-time reader that any thread may use. Raises `StoreError`."""
        if not self._writing.locked():
            self._writer.end_batch()
            self._writer.hold()
        return SqliteReader(self._path, frozen=True)

    async def commit(
        self, certified: CertifiedBlock, receipts: Sequence[Receipt], writes: Writes, *, durable: bool = True
    ) -> None:
        """Write the block, certificate, receipts and state in one transaction.

        If `durable`, this block and all earlier ones are synced before returning. Otherwise a crash or power failure
        may lose the newest blocks, but only whole blocks and only from the end.

        Raises `StoreError` if the disk fails, leaving the block unwritten. If earlier non-durable blocks are lost with
        it, later calls fail too. The write completes even if the caller is cancelled.
        """
        statements = [*_block_statements(certified, receipts), *_writes_statements(writes)]
        done = partial(self._top_levels.apply, writes.top_levels)
        if durable or self._writing.locked() or len(receipts) + len(writes.state) + len(writes.pages) > FEW_ROWS:
            await self._write(statements, durable=durable, done=done)
            return
        try:
            self._writer.add_to_batch(statements)
            done()
        finally:
            self._writer.hold()

    async def replace(self, base: NewBase) -> None:
        """Replace the whole database with this block and its state, in one durable transaction.

        Verifies the state root first. Raises `StoreError`, or any error from `base.writes`, leaving the database
        unchanged.
        """
        header, top_levels = base.certified.block.header, TopLevels()

        def statements() -> Iterator[Statement]:
            for table in _REPLACED:
                yield f"DELETE FROM {table}", None
            for part in base.writes():
                yield from _writes_statements(part)
                top_levels.apply(part.top_levels)
            if top_levels.digest(0) != header.state_root:
                raise StoreDamaged("the assembled state does not match the block's state root")
            yield from _block_statements(base.certified, base.receipts)
            yield from _header_statements(kept for kept in base.headers if kept.header.height < header.height)
            yield "UPDATE meta SET value = ? WHERE key = ?", [(header.height, "base")]

        def done() -> None:
            self._top_levels = top_levels
            self._reader.replaced(top_levels)

        await self._write(statements(), durable=True, same_base=False, done=done)

    async def prune(self, base: Height) -> None:
        """Delete the blocks below `base`, except their headers and certificates. Raises `StoreError`.

        Works in steps of `PRUNED_AT_ONCE`, so that new blocks can be written in between.
        """
        low = self._reader.base()
        while low < base:
            stop = min(base, low + PRUNED_AT_ONCE)
            headers = await asyncio.to_thread(_headers, self.frozen(), low, stop)
            statements = [
                *_header_statements(headers),
                *((f"DELETE FROM {table} WHERE height < ?", [(stop,)]) for table in _BY_HEIGHT),
                ("UPDATE meta SET value = ? WHERE key = ?", [(stop, "base")]),
            ]
            await self._write(statements, durable=True, same_base=False)
            low = Height(stop)

    async def sync(self) -> None:
        """Sync everything that was committed. Raises `StoreError`."""
        # SQLite only syncs with a transaction that changes something, so increase a counter.
        count = "INSERT INTO meta VALUES (?, 1) ON CONFLICT (key) DO UPDATE SET value = value + 1"
        await self._write([(count, [("syncs",)])], durable=True)

    async def _write(
        self,
        statements: Iterable[Statement],
        *,
        durable: bool,
        same_base: bool = True,
        done: Callable[[], None] = lambda: None,
    ) -> None:
        await shielded(self._write_locked(statements, durable, same_base, done))

    async def _write_locked(
        self, statements: Iterable[Statement], durable: bool, same_base: bool, done: Callable[[], None]
    ) -> None:
        async with self._writing:
            self._writer.end_batch()
            base = self._reader.end(asyncio.get_running_loop().call_soon)
            try:
                await self._writer.write(statements, durable=durable)
                done()
            finally:
                self._writer.hold()
                self._reader.begin(self._writer.here, base if same_base else None)

    async def close(self) -> None:
        """Finish pending writes and close the file."""
        async with self._writing:
            with suppress(StoreError):
                # These blocks need not be durable: they are fetched again after the next start.
                self._writer.end_batch()
            self._reader.end()
            self._reader.close()
            await self._writer.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.close()


def shrink(path: Path) -> None:
    """Free the disk space of deleted rows. Nobody else may have the database open. Raises `StoreError`.

    SQLite copies the database twice for this, so the disk needs free space for two copies of what is left.
    """
    database = sqlite3.connect(path, isolation_level=None)
    temp_folder = str(path.absolute().parent).replace("'", "''")
    try:
        # By default SQLite uses /var/tmp, whose disk may be too small for the ledger.
        database.execute(f"PRAGMA temp_store_directory = '{temp_folder}'")
        database.execute("VACUUM")
        database.execute("PRAGMA temp_store_directory = ''")
    except sqlite3.Error as error:
        raise database_error(path, error) from error
    finally:
        database.close()


async def _is_empty(path: Path, writer: Writer) -> bool:
    try:
        async with writer.execute("SELECT count(*) FROM sqlite_master") as cursor:
            row = await cursor.fetchone()
    except sqlite3.Error as error:
        raise database_error(path, error) from error
    return row is not None and row[0] == 0


async def _create(writer: Writer, chain: Digest, founding: Writes) -> None:
    """Create all tables with the genesis state in one transaction."""
    statements: list[Statement] = [(table, None) for table in TABLES]
    statements.append(("INSERT INTO meta VALUES (?, ?)", [("schema", SCHEMA), ("chain", chain), ("base", 1)]))
    statements.extend(_writes_statements(founding))
    await writer.write(statements, durable=True)


def _check_top_levels(reader: SqliteReader, founding: Writes) -> None:
    """Raise `StoreDamaged` if the state tree does not match the last block.

    Otherwise this member would reject every later block and blame the proposers.
    """
    last = reader.block(reader.height())
    expected = founding.top_levels[-1][1] if last is None else last.block.header.state_root
    if state_root(reader) != expected:
        raise StoreDamaged(
            Message.of("the state tree does not match the last block's state root: run `{lepton chain repair}`")
        )


def _block_statements(certified: CertifiedBlock, receipts: Sequence[Receipt]) -> list[Statement]:
    block, height = certified.block, certified.block.header.height
    assert len(receipts) == len(block.transactions), "one receipt for each transaction"
    row = (height, block.digest, encode(block), encode(certified.certificate))
    return [
        ("INSERT INTO blocks VALUES (?, ?, ?, ?)", [row]),
        (
            "INSERT INTO receipts VALUES (?, ?, ?)",
            [(height, index, encode(receipt)) for index, receipt in enumerate(receipts)],
        ),
        (
            "INSERT INTO transactions VALUES (?, ?, ?)",
            [(transaction.id, height, index) for index, transaction in enumerate(block.transactions)],
        ),
    ]


def _headers(reader: SqliteReader, start: int, stop: int) -> list[CertifiedHeader]:
    try:
        return [header for at in range(start, stop) if (header := reader.certified_header(Height(at)))]
    finally:
        reader.close()


def _header_statements(headers: Iterable[CertifiedHeader]) -> list[Statement]:
    rows = [(kept.header.height, encode(kept.header), encode(kept.certificate)) for kept in headers]
    return [("INSERT OR IGNORE INTO headers VALUES (?, ?, ?)", rows)]


def _writes_statements(writes: Writes) -> list[Statement]:
    return [
        ("DELETE FROM state WHERE key = ?", [(key,) for key, value in writes.state if value is None]),
        ("REPLACE INTO state VALUES (?, ?)", [row for row in writes.state if row[1] is not None]),
        ("DELETE FROM pages WHERE number = ?", [(number,) for number, page in writes.pages if page is None]),
        ("REPLACE INTO pages VALUES (?, ?)", [row for row in writes.pages if row[1] is not None]),
    ]
