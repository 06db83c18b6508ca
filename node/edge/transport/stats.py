"""Per-peer link statistics for `lepton status`: clock offset, traffic and failures."""

from collections import Counter, deque
from dataclasses import dataclass, field

CLOCK_WINDOW_S = 60.0
"""The clock offset is estimated from the fastest frame in the current and previous window."""


class PeerClock:
    """Estimates how far a peer's clock is ahead, from the times at which its frames were sent.

    If a frame was sent at s by the peer's clock and received at r by ours, the peer is ahead by s - r plus the frame's
    delay, so at least by s - r. The frame with the smallest delay gives the best estimate. Only the last two periods
    count, so that corrections of a clock are noticed. Times of receipt are monotonic, so that a jump of our own clock
    changes the estimates for all peers at once, and does not look like one peer's error.
    """

    def __init__(self) -> None:
        self._best: deque[tuple[float, int]] = deque(maxlen=2)
        """(beginning of the period, greatest s - r in it)"""

    def heard(self, sent_ms: int, *, mono_s: float) -> None:
        """Record a received frame. `sent_ms` is 0 if the peer did not set it."""
        if not sent_ms:
            return
        ahead_ms = sent_ms - round(mono_s * 1_000)
        if not self._best or mono_s - self._best[-1][0] >= CLOCK_WINDOW_S:
            self._best.append((mono_s, ahead_ms))
        elif ahead_ms > self._best[-1][1]:
            self._best[-1] = (self._best[-1][0], ahead_ms)

    def ahead_ms(self, *, wall_ms: int, mono_s: float) -> int | None:
        """A lower bound on how far the peer's clock is ahead of ours now; None before the first frame."""
        return max((ahead + round(mono_s * 1_000) - wall_ms for _, ahead in self._best), default=None)


@dataclass(slots=True)
class Flow:
    """The bytes of all frames on a peer's links for one purpose since the start."""

    sent: int = 0
    received: int = 0
    heard_s: float | None = None
    """`time.monotonic()` of the last frame from the peer."""


@dataclass(slots=True)
class PeerStats:
    """The measurements for one peer."""

    clock: PeerClock = field(default_factory=PeerClock)
    control: Flow = field(default_factory=Flow)
    bulk: Flow = field(default_factory=Flow)
    changed_s: float | None = None
    """When the control link last came up or went down."""
    failure: str | None = None
    """Why the last attempt to connect failed, or the last link ended."""
    refused: Counter[str] = field(default_factory=Counter)
    """Refusals of this peer by kind."""

    @property
    def heard_s(self) -> float | None:
        """When the last frame came on any link; None if none came."""
        return max((flow.heard_s for flow in (self.control, self.bulk) if flow.heard_s is not None), default=None)
