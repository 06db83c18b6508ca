"""What the vault needs of the data that it adds, and data that is not in a file of its own."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Protocol

from node.edge.vault.originals import Identity
from node.edge.vault.sources import Column, SourceFile


class Content(Protocol):
    """The data of a new version. `Source` documents the members."""

    @property
    def kind(self) -> str: ...

    @property
    def files(self) -> tuple[SourceFile, ...]: ...

    @property
    def columns(self) -> tuple[Column, ...]: ...

    @property
    def extras(self) -> tuple[str, ...] | None: ...

    @property
    def encoding(self) -> str: ...

    @property
    def plain_bytes(self) -> int: ...

    def read_into(self, next_buffer: Callable[[], memoryview]) -> Iterator[int]: ...


@dataclass(frozen=True, slots=True)
class Stream:
    """A single file's content, which a function reads."""

    file_name: str
    kind: str
    columns: tuple[Column, ...]
    plain_bytes: int
    read_at: Callable[[int, int], bytes]
    """Takes an offset and a number of bytes. Returns fewer only at the end."""
    original: Identity | None = None
    """The workbook or folder that it was converted from."""
    has_inferred_types: bool = False
    """Whether that conversion chose each column's type and notation from all its cells."""
    extras: tuple[str, ...] | None = ()
    """Those of `Source`. A table that Lepton has written has none, but a copy of a file has that file's."""
    encoding: str = ""
    """Likewise."""
    row_count: int | None = None
    """How many rows were read from the file that it was converted from, or derived from its sources."""

    @property
    def files(self) -> tuple[SourceFile, ...]:
        return (SourceFile(self.file_name, self.plain_bytes),)

    def read_into(self, next_buffer: Callable[[], memoryview]) -> Iterator[int]:
        offset = 0
        while offset < self.plain_bytes:
            buffer = next_buffer()
            count = min(len(buffer), self.plain_bytes - offset)
            buffer[:count] = self.read_at(offset, count)
            offset += count
            yield count
