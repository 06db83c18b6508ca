"""The ledger database's write connection.

While a member catches up, blocks need not be individually durable, and most change the same database pages. They are
therefore batched into one open transaction. Until the batch ends, only this connection can read them.
"""

import sqlite3
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from node.base.extras import optional_imports
from node.edge.storage.errors import StoreError, database_error
from node.edge.storage.reader import WAIT_S

with optional_imports("aiosqlite"):
    import aiosqlite

CACHE_KIB = 2_048
PAGE_BYTES = 2_048
"""The page size of new databases. A block changes a few keys on many pages, and SQLite reads and writes whole pages."""
LOG_BLOCKS = 16
"""Checkpoint the WAL after this many blocks. SQLite's automatic checkpoint at 1,000 pages would come only after about
sixty small blocks, and stall the last of them.
"""
LOG_BYTES_KEPT = 4 << 20
"""The WAL is truncated to this size after a checkpoint. Otherwise it would keep its peak size, which after a snapshot
is that of the whole state.
"""
BATCH_BLOCKS_MAX = 256
"""The maximum number of blocks in one transaction. If the member is killed, it must fetch them again."""

Statement = tuple[str, Sequence[tuple[Any, ...]] | None]
"""A statement and the rows of values to run it with; None if it has no values."""


class Writer(aiosqlite.Connection):
    """Writes on its own thread, with one call for a whole transaction, or on the caller's thread.

    Between writes the connection is used for reading.
    """

    def __init__(self, path: Path) -> None:
        def connected() -> sqlite3.Connection:
            return sqlite3.connect(path, isolation_level=None, timeout=WAIT_S, check_same_thread=False)

        super().__init__(connected, iter_chunk_size=64)
        self._path = path
        self._synced = True
        self._batch_blocks = 0
        """How many blocks the open transaction contains."""
        self._logged = 0
        self._is_lost = False

    @property
    def here(self) -> sqlite3.Connection:
        """The connection, for use on the caller's thread while the writer's thread is idle."""
        return self._conn

    async def begin(self) -> None:
        """Open the database. Raises `StoreError`."""
        try:
            await self
        except sqlite3.Error as error:
            raise StoreError(f"cannot open {self._path} ({error}): check the folder's owner and the disk") from error
        try:
            await self.execute(f"PRAGMA page_size = {PAGE_BYTES}")
            await self.execute("PRAGMA journal_mode = WAL")
            await self.execute("PRAGMA synchronous = FULL")
            # As `sync_file` does. This only has an effect on macOS.
            await self.execute("PRAGMA fullfsync = ON")
            await self.execute("PRAGMA checkpoint_fullfsync = ON")
            await self.execute(f"PRAGMA journal_size_limit = {LOG_BYTES_KEPT}")
            await self.execute(f"PRAGMA cache_size = -{CACHE_KIB}")
        except sqlite3.Error as error:
            await self.close()
            raise database_error(self._path, error) from error

    def hold(self) -> None:
        """Open a read transaction, which lasts until the next write. Raises `StoreError`."""
        if not self.here.in_transaction:
            with self._rollback_on_error():
                self.here.execute("BEGIN")

    def end_batch(self) -> None:
        """Commit the open batch, so that other connections see its blocks. Raises `StoreError`, losing the batch."""
        with self._rollback_on_error():
            self._end()

    async def write(self, statements: Iterable[Statement], *, durable: bool) -> None:
        """Run the statements in one transaction on the writer's thread. No batch may be open. Raises `StoreError`."""
        assert self._batch_blocks == 0, "an open batch would be invisible to other connections"
        await self._execute(self._run, statements, durable, 1)  # type: ignore[no-untyped-call]

    def add_to_batch(self, statements: Iterable[Statement]) -> None:
        """Run the statements in the open batch, on the caller's thread. Raises `StoreError`."""
        self._run(statements, False, BATCH_BLOCKS_MAX)

    def _run(self, statements: Iterable[Statement], durable: bool, batch_max: int) -> None:
        if self._is_lost:
            raise StoreError(f"{self._path} lost recent blocks in a failed write: restart the member")
        connection = self.here
        with self._rollback_on_error():
            if durable or self._batch_blocks == 0:
                # The open transaction is either read-only or a batch, which would not be synced.
                self._end()
                self._begin(durable)
            for sql, rows in statements:
                if rows is None:
                    connection.execute(sql)
                elif rows:
                    connection.executemany(sql, rows)
            if self._batch_blocks + 1 < batch_max:
                self._batch_blocks += 1
            else:
                self._end()
                self._checkpoint_if_due()

    def _begin(self, durable: bool) -> None:
        if durable != self._synced:
            # In WAL mode, NORMAL only omits the sync after a commit. Commits keep their order, and the next one with
            # FULL also syncs those before it.
            self.here.execute(f"PRAGMA synchronous = {'FULL' if durable else 'NORMAL'}")
            self._synced = durable
        self.here.execute("BEGIN IMMEDIATE")

    def _end(self) -> None:
        self.here.commit()
        self._batch_blocks = 0

    def _checkpoint_if_due(self) -> None:
        self._logged += 1
        if self._logged == LOG_BLOCKS:
            self._logged = 0
            # The data are safe in the log even if this fails. SQLite ignores such errors, too.
            with suppress(sqlite3.Error):
                self.here.execute("PRAGMA wal_checkpoint")

    @contextmanager
    def _rollback_on_error(self) -> Iterator[None]:
        """Roll back after an error. If that loses a batch of earlier blocks, later writes are refused."""
        try:
            yield
        except BaseException as error:
            # After most disk errors SQLite has already rolled back, and then this fails.
            with suppress(sqlite3.Error):
                self.here.execute("ROLLBACK")
            self._is_lost, self._batch_blocks = self._is_lost or self._batch_blocks > 0, 0
            if isinstance(error, sqlite3.Error):
                raise database_error(self._path, error) from error
            raise
