"""The machine's clocks and random numbers."""

import os
import time

from node.base.types import Instant


class SystemClock:
    """Implements the `Clock` interface."""

    def now(self) -> Instant:
        """The current time on the monotonic clock and the wall clock."""
        return Instant(mono_ms=time.monotonic_ns() // 1_000_000, wall_ms=time.time_ns() // 1_000_000)


class SystemEntropy:
    """Implements the `Entropy` interface."""

    def bytes(self, count: int) -> bytes:
        """`count` random bytes from the operating system."""
        return os.urandom(count)
