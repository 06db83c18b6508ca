"""The interfaces through which the ledger reads and writes its key-value state."""

from collections.abc import Iterator
from typing import Protocol


class Readable(Protocol):
    """The committed state, or an overlay with uncommitted writes."""

    def get(self, key: bytes) -> bytes | None:
        """The value at `key`."""
        ...

    def scan(self, prefix: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Keys with this prefix and their values, ascending by key."""
        ...


class Writable(Readable, Protocol):
    """An overlay that takes a transaction's writes."""

    def put(self, key: bytes, value: bytes) -> None:
        """Set the value at `key`."""
        ...

    def delete(self, key: bytes) -> None:
        """Remove `key` if it exists."""
        ...
