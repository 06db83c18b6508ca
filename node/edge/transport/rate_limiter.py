"""A token-bucket rate limiter."""

from collections.abc import Callable

_ROUNDING_S = 1e-6


class RateLimiter:
    """Allows bursts of `at_once` events and a sustained rate of `per_s` events per second."""

    def __init__(self, per_s: float, at_once: int, clock: Callable[[], float]) -> None:
        """`clock` returns seconds."""
        self._step_s = 1 / per_s
        self._saved_s = at_once / per_s
        self._clock = clock
        self._taken_until_s = float("-inf")

    def next_s(self) -> float:
        """Reserve the next event. Returns in how many seconds it may happen; 0 means now."""
        now = self._clock()
        self._taken_until_s = max(self._taken_until_s, now - self._saved_s) + self._step_s
        return max(0.0, self._taken_until_s - now)

    def allows(self) -> bool:
        """Whether an event may happen now. If so, it is counted."""
        now = self._clock()
        after = max(self._taken_until_s, now - self._saved_s) + self._step_s
        if after > now + _ROUNDING_S:
            return False
        self._taken_until_s = after
        return True
