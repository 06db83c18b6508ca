"""Reads the ledger database: the state, the chain, and the raw bytes for verifying them.

Reads are synchronous: one takes microseconds, while a hop to another thread would take hundreds.
"""

import os
import sqlite3
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

from node.base.codec import DecodeError, decode
from node.base.messages import Message
from node.base.ports import TransactionRecord
from node.base.top_levels import TopLevels
from node.base.types import Block, Certificate, CertifiedBlock, CertifiedHeader, Digest, Header, Height, Receipt
from node.edge.storage.errors import StoreDamaged, StoreForeign, StoreMissing, database_error
from node.edge.storage.formats import check_format
from node.edge.storage.structure import verify_structure
from node.ledger.stored import StoredBlock
from node.ledger.tree import is_page, top_levels_over, tree_rows

SCHEMA = 8
TABLES = (
    "CREATE TABLE meta (key TEXT PRIMARY KEY, value NOT NULL) WITHOUT ROWID",
    "CREATE TABLE blocks (height INTEGER PRIMARY KEY, digest BLOB NOT NULL, block BLOB NOT NULL,"
    " certificate BLOB NOT NULL)",
    "CREATE TABLE headers (height INTEGER PRIMARY KEY, header BLOB NOT NULL, certificate BLOB NOT NULL)",
    "CREATE TABLE receipts (height INTEGER NOT NULL, idx INTEGER NOT NULL, receipt BLOB NOT NULL,"
    " PRIMARY KEY (height, idx)) WITHOUT ROWID",
    "CREATE TABLE transactions (id BLOB PRIMARY KEY, height INTEGER NOT NULL, idx INTEGER NOT NULL) WITHOUT ROWID",
    "CREATE TABLE state (key BLOB PRIMARY KEY, value BLOB NOT NULL) WITHOUT ROWID",
    # With an integer key, because without one SQLite stores whole rows in the inner nodes, and a look-up reads seven.
    "CREATE TABLE pages (number INTEGER PRIMARY KEY, keys BLOB NOT NULL)",
)
"""Stored databases are compared with this text, so any change needs a new `SCHEMA`."""
CACHE_KIB = 1_024
WAIT_S = 5.0
"""How long to wait for a locked database."""

# With damaged files, SQLite's own error messages may contain text that is not UTF-8.
_SQLITE_ERRORS = (sqlite3.Error, UnicodeDecodeError)


class SqliteReader:
    """Implements `StateReader`, `ChainReader` and `StoredChain`. Every method raises `StoreDamaged`."""

    def __init__(self, path: Path, *, frozen: bool = False) -> None:
        """Open the database at `path`. Raises `StoreMissing`, `StoreForeign`, `NewerFormat`, `StoreError`.

        A `frozen` reader always sees the database as it is now, even if the member continues to write. It may be used
        on another thread.
        """
        self._path = path
        self._top_levels: TopLevels | None = None
        self._writer: sqlite3.Connection | None = None
        self._call_soon: Callable[[Callable[[], None]], object] | None = None
        self._base: Height | None = None
        self._thread = None if frozen else threading.get_ident()
        if not path.is_file():
            raise StoreMissing(f"there is no database at {path}: start the member once, or check the folder")
        with ExitStack() as opened:
            meta = self._open(path, frozen, opened)
            check_format(path, meta.get("schema"), SCHEMA)
            if meta.get("schema") != SCHEMA:
                raise StoreForeign(
                    Message.of(
                        "{path} has schema version {stored}, but this release reads {schema}: run the release that "
                        "wrote it, or run `{lepton chain repair}` to fetch the chain again from peers; if all members "
                        "upgrade at once, first run `{lepton chain export}` with the old release, then "
                        "`{lepton chain import}` with this one",
                        path=path,
                        stored=meta.get("schema"),
                        schema=SCHEMA,
                    )
                )
            self._chain_id = self._blob(meta.get("chain"))
            # Success: keep the connection open.
            opened.pop_all()

    def _open(self, path: Path, frozen: bool, opened: ExitStack) -> dict[str, Any]:
        """Connect and return the `meta` table. Raises `StoreError`."""
        try:
            # In WAL mode SQLite needs a shared-memory file next to the database. It cannot create one on a read-only
            # disk, but nothing writes there either, so open the database as immutable.
            immutable = (
                frozen and not os.access(path.parent, os.W_OK) and not path.with_name(f"{path.name}-wal").exists()
            )
            self._own = sqlite3.connect(
                f"{path.absolute().as_uri()}?mode=ro{'&immutable=1' if immutable else ''}",
                uri=True,
                timeout=WAIT_S,
                check_same_thread=not frozen,
            )
            opened.callback(self._own.close)
            self._connection.execute(f"PRAGMA cache_size = -{CACHE_KIB}")
            if frozen:
                self._connection.execute("BEGIN")
            return dict(self._connection.execute("SELECT key, value FROM meta"))
        except _SQLITE_ERRORS as error:
            raise database_error(path, error) from error

    def close(self) -> None:
        """Close the reader's own connection."""
        self._own.close()

    def copy_into(self, target: sqlite3.Connection) -> None:
        """Copy the database as this reader sees it, with SQLite's backup API. Raises `sqlite3.Error`."""
        self._own.backup(target)

    def verify_structure(self) -> None:
        """Verify SQLite's own pages and the tables' definitions. Reads the whole file."""
        try:
            verify_structure(self._path, self._own, TABLES)
        except _SQLITE_ERRORS as error:
            raise self._damaged(error) from error

    def get(self, key: bytes) -> bytes | None:
        """The value of `key` in the state."""
        return self._value("SELECT value FROM state WHERE key = ?", key)

    @property
    def top_levels(self) -> TopLevels:
        """The cached upper levels of the state's Merkle tree. Computed on first use, then updated by the store."""
        if self._top_levels is None:
            try:
                self._top_levels = top_levels_over(self._pages_from)
            except ValueError as error:
                raise self._damaged(error) from error
        return self._top_levels

    @property
    def revision(self) -> bytes:
        """The state's root."""
        return self.top_levels.digest(0)

    def page(self, number: int) -> bytes | None:
        """A page of the state's tree."""
        page = self._value("SELECT keys FROM pages WHERE number = ?", number)
        return None if page is None else self._page(page)

    def begin(self, writer: sqlite3.Connection, base: Height | None = None) -> None:
        """Read through the writer's connection until `end` is called. Nobody may write on another thread meanwhile.

        This is faster, because the writer's connection keeps its cache, while every block invalidates the caches of
        other connections. `base` is the result of `base()` if it is known: it is needed after every block, and rarely
        changes.
        """
        self._release_snapshot()
        self._writer, self._call_soon, self._base = writer, None, base

    def end(self, call_soon: Callable[[Callable[[], None]], object] | None = None) -> Height | None:
        """Read through the reader's own connection again. Returns the cached result of `base()`, if any.

        Pass the event loop's `call_soon` if another thread writes meanwhile. All reads until the loop's next turn then
        share one snapshot, so that none sees a part of a block. A longer one would keep the WAL from being reset.
        """
        base, self._writer, self._call_soon, self._base = self._base, None, call_soon, None
        return base

    @property
    def _connection(self) -> sqlite3.Connection:
        # The writer's connection accepts any thread, so SQLite would notice only while a block is being written.
        assert self._thread in (None, threading.get_ident()), "only a frozen reader may be used on another thread"
        if self._call_soon is not None and not self._own.in_transaction:
            self._own.execute("BEGIN")
            self._call_soon(self._release_snapshot)
        return self._writer or self._own

    def _release_snapshot(self) -> None:
        # If the connection is closed or broken, the next read reports it.
        with suppress(*_SQLITE_ERRORS):
            self._own.commit()

    def replaced(self, top_levels: TopLevels) -> None:
        """Install the top-level cache of a state that replaced the old one."""
        self._top_levels = top_levels

    def scan(self, prefix: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Keys with this prefix and their values, in ascending order, from a consistent snapshot."""
        after = _after(prefix)
        if after is None:
            return self._pairs("SELECT key, value FROM state WHERE key >= ? ORDER BY key", (prefix,))
        return self._pairs("SELECT key, value FROM state WHERE key >= ? AND key < ? ORDER BY key", (prefix, after))

    def height(self) -> Height:
        """The height of the last committed block; 0 if there is none."""
        ((height,),) = self._rows("SELECT max(height) FROM blocks", ())
        return Height(int(height or 0))

    def base(self) -> Height:
        """The lowest height whose full block is stored."""
        if self._base is not None:
            return self._base
        rows = self._rows("SELECT value FROM meta WHERE key = 'base'", ())
        if len(rows) != 1 or not isinstance(rows[0][0], int) or rows[0][0] < 1:
            raise self._damaged("its base height is missing or invalid")
        base = Height(rows[0][0])
        if self._writer is not None:
            self._base = base
        return base

    def certified_header(self, height: Height) -> CertifiedHeader | None:
        """The header at `height` with its certificate, even if the block was pruned."""
        certified = self.block(height)
        if certified is not None:
            return CertifiedHeader(certified.block.header, certified.certificate)
        rows = self._rows("SELECT header, certificate FROM headers WHERE height = ?", (height,))
        if not rows:
            return None
        ((header, certificate),) = rows
        return CertifiedHeader(self._decoded(Header, header, height), self._decoded(Certificate, certificate, height))

    def block(self, height: Height) -> CertifiedBlock | None:
        """The block at `height` with its certificate; None below the base."""
        rows = self._rows("SELECT block, certificate FROM blocks WHERE height = ?", (height,))
        if not rows:
            return None
        ((block, certificate),) = rows
        return CertifiedBlock(self._decoded(Block, block, height), self._decoded(Certificate, certificate, height))

    def receipts(self, height: Height) -> tuple[Receipt, ...] | None:
        """The receipts of the block at `height`, in the order of its transactions."""
        if not self._rows("SELECT 1 FROM blocks WHERE height = ?", (height,)):
            return None
        rows = self._rows("SELECT receipt FROM receipts WHERE height = ? ORDER BY idx", (height,))
        return tuple(self._decoded(Receipt, receipt, height) for (receipt,) in rows)

    def heights_containing(self, needles: Sequence[bytes]) -> Iterator[Height]:
        """The heights of complete blocks whose encoding contains one of the needles, ascending."""
        condition = " OR ".join("instr(block, ?)" for _ in needles)
        try:
            for (height,) in self._connection.execute(
                f"SELECT height FROM blocks WHERE {condition} ORDER BY height", needles
            ):
                yield Height(height)
        except _SQLITE_ERRORS as error:
            raise self._damaged(error) from error

    def transaction(self, id_: Digest) -> TransactionRecord | None:
        """The block that contains the transaction, and its receipt."""
        rows = self._rows(
            "SELECT height, idx, receipt FROM transactions JOIN receipts USING (height, idx) WHERE id = ?", (id_,)
        )
        if not rows:
            return None
        ((height, index, receipt),) = rows
        return TransactionRecord(Height(height), index, self._decoded(Receipt, receipt, height))

    def chain_id(self) -> bytes:
        """The id of the chain to which the database belongs."""
        return self._chain_id

    def stored_block(self, height: int) -> StoredBlock | None:
        """The stored bytes of the block at `height`."""
        rows = self._rows("SELECT digest, block, certificate FROM blocks WHERE height = ?", (height,))
        if not rows:
            return None
        ((digest, block, certificate),) = rows
        receipts = self._rows("SELECT idx, receipt FROM receipts WHERE height = ? ORDER BY idx", (height,))
        if [at for at, _ in receipts] != list(range(len(receipts))):
            raise StoreDamaged(f"the receipts of height {height} are not numbered consecutively from 0")
        return StoredBlock(
            self._blob(digest),
            self._blob(block),
            self._blob(certificate),
            tuple(self._blob(receipt) for _, receipt in receipts),
        )

    def stored_header(self, height: int) -> tuple[bytes, bytes] | None:
        """The stored bytes of header and certificate of a pruned block."""
        rows = self._rows("SELECT header, certificate FROM headers WHERE height = ?", (height,))
        return (self._blob(rows[0][0]), self._blob(rows[0][1])) if rows else None

    def stored_header_heights(self) -> Iterator[int]:
        """The heights of pruned blocks with stored headers, ascending."""
        yield from (int(row[0]) for row in self._rows("SELECT height FROM headers ORDER BY height", ()))

    def stored_position(self, id_: Digest) -> tuple[int, int] | None:
        """Height and position of a transaction, according to the index of transactions."""
        rows = self._rows("SELECT height, idx FROM transactions WHERE id = ?", (id_,))
        return rows[0] if rows else None

    def stored_counts(self) -> tuple[int, int, int]:
        """The numbers of blocks, receipts and indexed transactions."""
        (counts,) = self._rows(
            "SELECT (SELECT count(*) FROM blocks), (SELECT count(*) FROM receipts),"
            " (SELECT count(*) FROM transactions)",
            (),
        )
        return (int(counts[0]), int(counts[1]), int(counts[2]))

    def stored_state(self) -> Iterator[tuple[bytes, bytes]]:
        """All keys and values of the state, in ascending order."""
        return self._pairs("SELECT key, value FROM state ORDER BY key", ())

    def stored_tree(self) -> Iterator[tuple[bytes, bytes]]:
        """The pages of the state's tree in the form of `tree_rows`."""
        # Each is looked up, because a scan skips the keys in SQLite's inner nodes, which may be damaged.
        yield from tree_rows((number, self.page(number) or b"") for number, _ in self._pages_from(0))

    def _pages_from(self, start: int) -> Iterator[tuple[int, bytes]]:
        """The pages from this number on, in ascending order."""
        query = "SELECT number, keys FROM pages WHERE number >= ? ORDER BY number"
        try:
            for number, page in self._connection.execute(query, (start,)):
                yield number, self._page(self._blob(page))
        except _SQLITE_ERRORS as error:
            raise self._damaged(error) from error

    def _page(self, stored: bytes) -> bytes:
        if not is_page(stored):
            raise self._damaged("a page of the state tree is malformed")
        return stored

    def _value(self, query: str, key: bytes | int) -> bytes | None:
        try:
            row = self._connection.execute(query, (key,)).fetchone()
        except _SQLITE_ERRORS as error:
            raise self._damaged(error) from error
        return None if row is None else self._blob(row[0])

    def _rows(self, query: str, values: Sequence[Any]) -> list[Any]:
        try:
            return self._connection.execute(query, values).fetchall()
        except _SQLITE_ERRORS as error:
            raise self._damaged(error) from error

    def _pairs(self, query: str, values: Sequence[Any]) -> Iterator[tuple[bytes, bytes]]:
        try:
            for key, value in self._connection.execute(query, values):
                yield self._blob(key), self._blob(value)
        except _SQLITE_ERRORS as error:
            raise self._damaged(error) from error

    def _blob(self, value: object) -> bytes:
        if not isinstance(value, bytes):
            raise self._damaged("a stored value has the wrong type")
        return value

    def _decoded[T](self, kind: type[T], stored: object, height: int) -> T:
        try:
            return decode(kind, self._blob(stored))
        except DecodeError as error:
            raise StoreDamaged(
                Message.of(
                    "the {name} at height {height} in {path} is damaged: stop the member and run "
                    "`{lepton chain repair}`",
                    name=kind.__name__.lower(),
                    height=height,
                    path=self._path,
                )
            ) from error

    def _damaged(self, error: Exception | str) -> StoreDamaged:
        return StoreDamaged(
            Message.of(
                "cannot read {path} ({error}): stop the member and run `{lepton chain repair}`",
                path=self._path,
                error=error,
            )
        )


def _after(prefix: bytes) -> bytes | None:
    """The first key after all keys with this prefix; None if there can be none."""
    stem = prefix.rstrip(b"\xff")
    return stem[:-1] + bytes((stem[-1] + 1,)) if stem else None
