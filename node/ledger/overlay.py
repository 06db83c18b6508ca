"""Uncommitted writes on top of a state, or on top of another overlay."""

from bisect import bisect_left, insort
from collections.abc import Iterator

from node.ledger.state import Readable


class Overlay:
    """Reads include its own writes; the base is not changed."""

    __slots__ = ("_base", "_order", "_writes")

    def __init__(self, base: Readable) -> None:
        self._base = base
        self._writes: dict[bytes, bytes | None] = {}
        self._order: list[bytes] = []

    def get(self, key: bytes) -> bytes | None:
        """The value at `key`."""
        if key in self._writes:
            return self._writes[key]
        return self._base.get(key)

    def scan(self, prefix: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Keys with this prefix and their values, sorted. Does not include what is written while the scan runs."""
        start = bisect_left(self._order, prefix)
        own: list[tuple[bytes, bytes | None]] = []
        for key in self._order[start:]:
            if not key.startswith(prefix):
                break
            own.append((key, self._writes[key]))
        return _merged(self._base.scan(prefix), own)

    def put(self, key: bytes, value: bytes) -> None:
        """Set the value at `key`."""
        self._write(key, value)

    def delete(self, key: bytes) -> None:
        """Remove `key`."""
        self._write(key, None)

    def _write(self, key: bytes, value: bytes | None) -> None:
        if key not in self._writes:
            insort(self._order, key)
        self._writes[key] = value

    def take(self, above: Overlay) -> None:
        """Apply the writes of `above`, an overlay on this one."""
        for key, value in above._writes.items():
            self._write(key, value)

    def changes(self) -> list[tuple[bytes, bytes | None]]:
        """The differences from the base, sorted by key; None deletes."""
        return [(key, self._writes[key]) for key in self._order if self._base.get(key) != self._writes[key]]


def _merged(
    base: Iterator[tuple[bytes, bytes]], own: list[tuple[bytes, bytes | None]]
) -> Iterator[tuple[bytes, bytes]]:
    """Merge both in order of keys. Entries in `own` replace those in the base; None hides them."""
    at = 0
    for key, value in base:
        while at < len(own) and own[at][0] < key:
            if (own_value := own[at][1]) is not None:
                yield own[at][0], own_value
            at += 1
        if at < len(own) and own[at][0] == key:
            if (own_value := own[at][1]) is not None:
                yield key, own_value
            at += 1
        else:
            yield key, value
    for key, own_value in own[at:]:
        if own_value is not None:
            yield key, own_value
