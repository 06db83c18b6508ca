"""Logs peer faults, rate-limited per peer.

Honest members cause occasional faults too, so the daemon tolerates a few per second. Unthrottled, a peer at that rate
would produce 200 MB of log a day. `lepton doctor` shows the full count.
"""

from collections import Counter
from collections.abc import Callable

from node.base.types import OrgId
from node.edge.transport.rate_limiter import RateLimiter

LOGGED_PER_S = 0.1
LOGGED_AT_ONCE = 50
PEERS_MAX = 1_024

Write = Callable[[OrgId, str, int], None]
"""Called with the peer, the fault, and the number of its faults suppressed since the last call."""


class FaultLog:
    """Tracks up to `PEERS_MAX` peers, evicting the oldest."""

    def __init__(self, write: Write, clock: Callable[[], float]) -> None:
        """`clock` returns monotonic seconds."""
        self._write = write
        self._clock = clock
        self._limiters: dict[OrgId, RateLimiter] = {}
        self._suppressed: Counter[OrgId] = Counter()

    def note(self, peer: OrgId, reason: str) -> None:
        """Log the fault, or only count it if the peer is over its rate limit."""
        if peer not in self._limiters:
            while len(self._limiters) >= PEERS_MAX:
                oldest = next(iter(self._limiters))
                del self._limiters[oldest]
                self._suppressed.pop(oldest, None)
            self._limiters[peer] = RateLimiter(LOGGED_PER_S, LOGGED_AT_ONCE, self._clock)
        if self._limiters[peer].allows():
            self._write(peer, reason, self._suppressed.pop(peer, 0))
        else:
            self._suppressed[peer] += 1
