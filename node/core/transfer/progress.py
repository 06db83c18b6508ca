"""Detects transfers that are too slow to continue. A slow link is acceptable as long as bytes keep arriving."""

from collections.abc import Callable
from math import inf

from node.base.types import OrgId

PROGRESS_BYTES = 64 << 10
"""The minimum that must arrive within each timeout."""
SLOWER_MAX = 10
"""A source may be this many times slower than the median of the others."""
OTHERS_MIN = 2
"""Compare a source with others only if there are at least this many: a single one may simply be nearer."""


class TransferProgress:
    """The progress of one response. All times are in seconds."""

    def __init__(self, timeout_s: float, now_s: float, median_of_others: Callable[[], float] = lambda: inf) -> None:
        """`median_of_others()` returns the median seconds per byte of the other sources, or infinity if unknown."""
        self.size = 0
        """The bytes received so far."""
        self._timeout_s = timeout_s
        self._median_of_others = median_of_others
        self._started_at = now_s
        self._checkpoint_at = now_s
        """When the last full `PROGRESS_BYTES` had arrived."""
        self._bytes_since_checkpoint = 0

    def arrived(self, size: int, now_s: float) -> None:
        """Record the arrival of `size` bytes."""
        self.size += size
        self._bytes_since_checkpoint += size
        if self._bytes_since_checkpoint >= PROGRESS_BYTES:
            self._checkpoint_at, self._bytes_since_checkpoint = now_s, 0

    def pause(self, duration_s: float) -> None:
        """Exclude time during which the receiver itself was busy."""
        self._started_at += duration_s
        self._checkpoint_at += duration_s

    @property
    def expires_at(self) -> float:
        """The time at which to abandon the transfer unless more data arrives."""
        too_slow_s = max(self._timeout_s, SLOWER_MAX * self._median_of_others() * (self.size + PROGRESS_BYTES))
        return min(self._checkpoint_at + self._timeout_s, self._started_at + too_slow_s)

    def elapsed_s(self, now_s: float) -> float:
        """How long the source has taken so far."""
        return now_s - self._started_at


class Speeds:
    """The seconds per byte of each source, to find sources that are far slower than most."""

    def __init__(self) -> None:
        self._measured: dict[OrgId, tuple[float, float]] = {}
        """The time of the measurement, and the seconds per byte."""

    def begin(self, source: OrgId) -> None:
        """Record a request. A source counts as slow until it has been measured."""
        self._measured.setdefault(source, (-inf, inf))

    def measure(self, source: OrgId, progress: TransferProgress, now_s: float) -> None:
        """Record a complete response. Short ones are ignored, because they measure only latency."""
        if progress.size >= PROGRESS_BYTES:
            self._measured[source] = (now_s, progress.elapsed_s(now_s) / progress.size)

    def median_of_others(self, source: OrgId, since_s: float) -> float:
        """The upper median of the other sources' seconds per byte, measured since `since_s`.

        Earlier measurements count as infinitely slow, because this member's own link may have slowed down.
        """
        others = sorted(
            s_per_byte if at_s >= since_s else inf
            for other, (at_s, s_per_byte) in self._measured.items()
            if other != source
        )
        return others[len(others) // 2] if len(others) >= OTHERS_MIN else inf
