"""Limits and measures the traffic that this member carries for other members."""

import asyncio
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Literal

from node.base.types import OrgId

Direction = Literal["sent", "received"]


@dataclass(frozen=True, slots=True)
class Share:
    """The bandwidth that a response may use in its direction."""

    holder: OrgId
    """The member for which the traffic is carried."""
    bytes_s: float | None
    """None if it is only measured."""
    is_reserved: bool
    """Whether `holder` has this rate to itself. Otherwise all holders without a reservation share it."""


ShareOf = Callable[[OrgId, Any, Direction], Share | None]
"""(peer, request, direction): the share of the response, or None if it is this member's own traffic."""


class Shaper:
    """Paces the messages of responses with a leaky bucket per share and direction."""

    def __init__(self, share_of: ShareOf = lambda _peer, _request, _direction: None) -> None:
        self._share_of = share_of
        self._free_at_s: dict[tuple[OrgId | None, Direction], float] = {}
        self.carried: Counter[tuple[OrgId, Direction]] = Counter()
        """Bytes since startup, by holder."""

    async def pace(self, peer: OrgId, request: Any, direction: Direction, size: int, *, is_first: bool) -> None:
        """Wait until a message of `size` bytes may pass. `is_first` says whether it begins its response."""
        share = self._share_of(peer, request, direction)
        if share is None:
            return
        if share.bytes_s is not None:
            key, clock = (share.holder if share.is_reserved else None, direction), asyncio.get_running_loop().time
            # Responses in progress go first. If many took turns, all would stall for so long that they time out.
            while is_first and (wait_s := self._free_at_s.get(key, 0.0) - clock()) > 0:  # noqa: ASYNC110
                await asyncio.sleep(wait_s)
            start_s = max(clock(), self._free_at_s.get(key, 0.0))
            self._free_at_s[key] = start_s + size / share.bytes_s
            await asyncio.sleep(start_s - clock())
        self.carried[share.holder, direction] += size
