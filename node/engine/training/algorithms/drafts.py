"""The room in which an algorithm computes the files of a large state, so that the disk can write them meanwhile."""

from dataclasses import dataclass
from typing import Protocol

from node.base.buffers.storage import in_memory


class Draft(Protocol):
    """A file's content. The algorithm must write every byte, because the memory is recycled."""

    @property
    def content(self) -> memoryview: ...

    def filled(self, start: int, stop: int) -> None:
        """Allow the disk to write these bytes early. Each may be declared once."""


class Drafts:
    """Makes drafts in memory. The engine's subclass gives large ones a file. Methods may raise `OSError`."""

    def model(self, size: int) -> Draft:
        """Room for the state's header and body."""
        return _MemoryDraft(in_memory(size))

    def optimizer(self, size: int) -> Draft:
        """Room for the server optimizer's state. Call `model` first."""
        return _MemoryDraft(in_memory(size))


@dataclass(frozen=True, slots=True)
class _MemoryDraft:
    content: memoryview

    def filled(self, start: int, stop: int) -> None:
        pass
