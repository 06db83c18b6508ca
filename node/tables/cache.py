"""Lets one command open a table several times, and parse it once.

Nothing is cached outside `caching_reads`, so a process that lives longer than a command keeps no rows.
"""

from collections.abc import Callable, Hashable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any, Final, cast

from node.tables.raw import Batch
from node.tables.sources import TableSource

BYTES_MAX: Final = 256 << 20
"""For the rows and sheets of all tables together. A table that doesn't fit is parsed again in each pass."""


@dataclass(slots=True)
class _Cache:
    keeps_all_rows: bool
    values: dict[Hashable, Any] = field(default_factory=dict)
    size_bytes: int = 0
    is_closed: bool = False

    def has_room(self, size_bytes: int) -> bool:
        return not self.is_closed and self.size_bytes + size_bytes <= BYTES_MAX

    def offer(self, key: Hashable, value: object, size_bytes: int) -> None:
        """Keep the value if there is room."""
        if self.has_room(size_bytes):
            self.values[key] = value
            self.size_bytes += size_bytes


_CACHE: Final = ContextVar[_Cache | None]("table_cache", default=None)


@contextmanager
def caching_reads(*, keeps_all_rows: bool = False) -> Iterator[None]:
    """Reuse what is known about a table's format, and a workbook's rows, which are the slowest to parse.

    With `keeps_all_rows`, also reuse the rows of other formats, for a caller that makes many passes over them.
    """
    outer = _current()
    if outer is not None and (outer.keeps_all_rows or not keeps_all_rows):
        yield
        return
    cache = _Cache(keeps_all_rows)
    token = _CACHE.set(cache)
    try:
        yield
    finally:
        _CACHE.reset(token)
        # A thread or task that was started meanwhile has a copy of the context.
        cache.is_closed = True
        cache.values.clear()


def cached[T](
    source: TableSource, key: Hashable, compute: Callable[[], T], bytes_of: Callable[[T], int] = lambda _value: 0
) -> T:
    """The result of `compute`, which may depend only on the source's content and on `key`.

    A result that has cells needs `bytes_of`, which estimates its memory.
    """
    cache = _current()
    if cache is None or source.identity is None:
        return compute()
    key = _full_key(source, key)
    if key in cache.values:
        return cast(T, cache.values[key])
    value = compute()
    cache.offer(key, value, bytes_of(value))
    return value


def cached_batches(source: TableSource, key: Hashable, read: Callable[[], Iterator[Batch]]) -> Iterator[Batch]:
    """Like `cached`, for a pass over the rows. Only a complete pass is kept."""
    cache = _current()
    if cache is None or source.identity is None or not (cache.keeps_all_rows or source.kind == "xlsx"):
        return read()
    key = _full_key(source, key)
    if key in cache.values:
        kept: list[Batch] = cache.values[key]
        return iter(kept)
    return _keeping(cache, key, read())


def _current() -> _Cache | None:
    cache = _CACHE.get()
    return None if cache is None or cache.is_closed else cache


def _full_key(source: TableSource, key: Hashable) -> Hashable:
    # The size tells a compressed file from its text.
    return source.identity, source.kind, source.size_bytes, source.encoding, key


def _keeping(cache: _Cache, key: Hashable, batches: Iterator[Batch]) -> Iterator[Batch]:
    kept: list[Batch] = []
    size_bytes = 0
    for batch in batches:
        kept.append(batch)
        size_bytes += batch.cells.nbytes + batch.rows.nbytes
        yield batch
        if not cache.has_room(size_bytes):
            kept.clear()
            yield from batches
            return
    cache.offer(key, kept, size_bytes)
