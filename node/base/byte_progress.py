"""Counts the bytes that a long step has processed, for its heartbeats and for display."""

from collections.abc import Iterable, Iterator, Sized
from typing import Final

_MB: Final = 10**6
SHOWN_BYTES_MIN: Final = 10 * _MB


class ByteProgress:
    """Written by the thread that works, and read by the event loop."""

    def __init__(self) -> None:
        self.restart()

    def restart(self, total: int = 0) -> None:
        """Begin a step with this many bytes; 0 if that is unknown."""
        self.done = 0
        self._total = total

    def add(self, count: int) -> None:
        self.done += count

    def counting[Part: Sized](self, parts: Iterable[Part]) -> Iterator[Part]:
        """Add each part once it has been consumed."""
        for part in parts:
            yield part
            self.add(len(part))

    def describe(self, activity: str) -> str:
        """The activity, such as "summing (120/800 MB)". Small steps show no numbers."""
        if max(self.done, self._total) < SHOWN_BYTES_MIN:
            return activity
        if not self._total:
            return f"{activity} ({self.done // _MB} MB)"
        return f"{activity} ({min(self.done, self._total) // _MB}/{self._total // _MB} MB)"
