"""Prefetches the next part of a table on a background thread."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor


def prefetch[T](items: Iterator[T]) -> Iterator[T]:
    """Yield `items`, prefetching one at a time on a thread that exits with this iterator."""
    with ThreadPoolExecutor(1) as pool:
        prefetched = pool.submit(next, items, None)
        while (item := prefetched.result()) is not None:
            prefetched = pool.submit(next, items, None)
            yield item
