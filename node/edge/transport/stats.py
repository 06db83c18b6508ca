"""Per-peer link statistics for `lepton status`: clock offset, traffic and failures."""

from collections import Counter, deque
from dataclasses import dataclass, field

CLOCK_WINDOW_S = 60.0
"""The clock offset is estimated from the fastest frame in the current and previous window."""
RECENT_WINDOW_S = 4.0
"""The same for the claim that a peer is ahead. An idle peer sends a frame every five seconds."""


class PeerClock:
    """Estimates how far a peer's clock is ahead, from the times at which its frames were sent.

    If a frame was sent at s by the peer's clock and received at r by ours, the peer is ahead by s - r plus the frame's
    delay, so at least by s - r. The frame with the smallest delay gives the best estimate. Times of receipt are
    monotonic, so that a jump of our own clock changes the estimates for all peers at once, and does not look like one
    peer's error.

    Delays make a peer seem behind, so that takes a long window. They never make it seem ahead, so only recent frames
    count for that. A correction in either direction then shows within seconds.
    """

    def __init__(self) -> None:
        self._long = _Maximum(CLOCK_WINDOW_S)
        self._recent = _Maximum(RECENT_WINDOW_S)

    def heard(self, sent_ms: int, *, mono_s: float) -> None:
        """Record a received frame. `sent_ms` is 0 if the peer did not set it."""
        if not sent_ms:
            return
        for maximum in (self._long, self._recent):
            maximum.add(sent_ms - round(mono_s * 1_000), mono_s)

    def ahead_ms(self, *, wall_ms: int, mono_s: float) -> int | None:
        """A lower bound on how far the peer's clock is ahead of ours now; None before the first frame."""
        long_ms, recent_ms = self._long.value, self._recent.value
        if long_ms is None or recent_ms is None:
            return None
        own_ms = wall_ms - round(mono_s * 1_000)
        behind_ms = max(0, own_ms - long_ms)
        return max(recent_ms - own_ms, -behind_ms)


class _Maximum:
    """The greatest value in the current and the previous window."""

    def __init__(self, window_s: float) -> None:
        self._window_s = window_s
        self._best: deque[tuple[float, int]] = deque(maxlen=2)
        """(beginning of the window, greatest value in it)"""

    @property
    def value(self) -> int | None:
        return max((value for _, value in self._best), default=None)

    def add(self, value: int, mono_s: float) -> None:
        if not self._best or mono_s - self._best[-1][0] >= self._window_s:
            self._best.append((mono_s, value))
        elif value > self._best[-1][1]:
            self._best[-1] = (self._best[-1][0], value)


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
