"""The read interface for verifying a stored ledger, and the checks that `verification` and `pruned` share."""

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from itertools import zip_longest
from typing import Protocol

from node.base.codec import DecodeError, decode
from node.base.types import FIRST_HEIGHT, Digest, Height
from node.ledger.errors import ChainBroken


@dataclass(frozen=True, slots=True)
class StoredBlock:
    """What is stored for one height, not decoded."""

    digest: bytes
    block: bytes
    certificate: bytes
    receipts: tuple[bytes, ...]
    """In the order of their index."""


class StoredChain(Protocol):
    """A member's ledger on disk, as bytes. Every method raises `OSError` if it cannot be read."""

    def chain_id(self) -> bytes:
        """The id of the stored chain."""
        ...

    def height(self) -> int:
        """The height of the newest block; 0 if there is none."""
        ...

    def base(self) -> int:
        """The height of the first whole block; 1 if none is missing."""
        ...

    def stored_header(self, height: int) -> tuple[bytes, bytes] | None:
        """Header and certificate of a pruned block."""
        ...

    def stored_header_heights(self) -> Iterator[int]:
        """The heights of pruned blocks with headers, sorted."""
        ...

    def stored_block(self, height: int) -> StoredBlock | None:
        """What is stored for `height`."""
        ...

    def stored_position(self, id_: Digest) -> tuple[int, int] | None:
        """Height and position of a transaction, from the index of transactions."""
        ...

    def stored_counts(self) -> tuple[int, int, int]:
        """The numbers of all blocks, receipts and indexed transactions."""
        ...

    def stored_state(self) -> Iterator[tuple[bytes, bytes]]:
        """All keys and values of the state, sorted."""
        ...

    def stored_tree(self) -> Iterator[tuple[bytes, bytes]]:
        """The state's tree, in the form of `tree_rows`."""
        ...


@dataclass(frozen=True, slots=True)
class Verified:
    """The result of verifying a chain."""

    height: Height
    head_digest: Digest
    """The chain's id at height 0."""
    state_root: Digest
    transactions: int
    base: Height = FIRST_HEIGHT
    """The height of the first whole block. Earlier ones could not be executed again."""


def check_counts(height: int, counts: tuple[int, int, int], blocks: int, transactions: int) -> None:
    """Raise `ChainBroken` if the database has rows that belong to no block."""
    expected = (blocks, transactions, transactions)
    for name, actual, wanted in zip(("blocks", "receipts", "indexed transactions"), counts, expected, strict=True):
        if actual != wanted:
            raise ChainBroken(height, f"wrong number of {name} in the database: {actual}, expected {wanted}")


def check_rows(
    height: int,
    name: str,
    stored: Callable[[], Iterator[tuple[bytes, bytes]]],
    expected: Iterable[tuple[bytes, bytes]],
) -> None:
    """Raise `ChainBroken` with the first wrong key unless exactly the expected rows are stored."""
    try:
        for actual, wanted in zip_longest(stored(), expected):
            if actual != wanted:
                first = min(row[0] for row in (actual, wanted) if row is not None)
                raise ChainBroken(height, f"the {name} does not match the blocks, starting at key {_format_key(first)}")
    except OSError as error:
        raise ChainBroken(height, f"the {name} cannot be read: " + str(error)) from error


def read_stored[T](height: int, read: Callable[[], T]) -> T:
    """Call `read`, and raise `ChainBroken` instead of an `OSError`."""
    try:
        return read()
    except OSError as error:
        raise ChainBroken(height, str(error)) from error


def stored_as[T](height: int, kind: type[T], stored: bytes, name: str) -> T:
    """Decode stored bytes. Raises `ChainBroken`."""
    try:
        return decode(kind, stored)
    except DecodeError as error:
        raise ChainBroken(height, f"the {name} is damaged: {error}") from error


def _format_key(key: bytes) -> str:
    """A key as text if it is printable, else in hexadecimal."""
    text = key.decode(errors="replace")
    return text if text.isprintable() else key.hex()
