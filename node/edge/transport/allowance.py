"""Rate and connection limits for unauthenticated clients, per source network and overall."""

from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from node.edge.transport.rate_limiter import RateLimiter


@dataclass(frozen=True, slots=True)
class Rate:
    """A burst of `at_once` requests, then one every `every_s` seconds."""

    at_once: int
    every_s: float


class NetworkRateLimiter:
    """Rate-limits requests per source network and overall."""

    def __init__(self, each: Rate, all_: Rate, clock: Callable[[], float], *, networks_max: int) -> None:
        """`clock` is a monotonic clock in seconds. Remembers the last `networks_max` networks."""
        self._each = each
        self._clock = clock
        self._networks_max = networks_max
        self._total = self._limiter(all_)
        self._limiters: dict[str, RateLimiter] = {}

    def take(self, network: str) -> bool:
        """Whether the network may make a request now. Requests over its own limit don't count towards the total."""
        limiter = self._limiters.pop(network, None) or self._limiter(self._each)
        if len(self._limiters) >= self._networks_max:
            del self._limiters[next(iter(self._limiters))]
        self._limiters[network] = limiter
        return limiter.allows() and self._total.allows()

    def _limiter(self, rate: Rate) -> RateLimiter:
        return RateLimiter(1 / rate.every_s, rate.at_once, self._clock)


def select_evictions[T](items: Sequence[T], network_of: Callable[[T], str], *, each_max: int, all_max: int) -> list[T]:
    """Choose the items to evict so that at most `each_max` remain per network, and `all_max` in total.

    `items` are ordered oldest first. The network with the most items loses its oldest first, so a network with a single
    item keeps it until `all_max` other networks have one too.
    """
    newer: Counter[str] = Counter()
    ranked = []
    for item in reversed(items):
        network = network_of(item)
        ranked.append((newer[network], item))
        newer[network] += 1
    # The sort is stable: among items of equal rank, newer ones come first.
    ranked.sort(key=lambda entry: entry[0])
    return [item for position, (rank, item) in enumerate(ranked) if position >= all_max or rank >= each_max]
