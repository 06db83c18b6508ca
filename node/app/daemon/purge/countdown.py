"""Decides when a deadline may delete anything, although the wall clock can jump and the ledger can be forged.

- The *confirmed time* advances by the monotonic clock, and to each block's time. It never exceeds the wall clock. So
  neither a wall clock nor a ledger can move it ahead alone, and no ledger can hold it back while the daemon runs.
- A deadline is due once the confirmed time has passed it, and its notice has stood for `NOTICE_MS` of running time.
- If the confirmed time leaps, the daemon was off or every member's clock has jumped. The notice of each deadline that
  had not passed then starts again.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Final

from node.app.consent.entries.deadlines import Deadline
from node.app.text.timestamps import DAY_MS

ANNOUNCED_MS: Final = 30 * DAY_MS
"""How long before a deadline its notice appears."""
NOTICE_MS: Final = 3 * DAY_MS
"""Longer than a weekend."""
LEAP_MS: Final = DAY_MS


@dataclass(frozen=True, slots=True)
class Countdown:
    """The initial value is always safe: it can only delay a purge."""

    confirmed_ms: int = 0
    stood_ms: Mapping[str, int] = field(default_factory=dict)
    """By the id of each announced deadline, for how much running time its notice has stood."""

    def advanced(self, deadlines: Iterable[Deadline], *, elapsed_ms: int, wall_ms: int, block_ms: int) -> Countdown:
        """The state after `elapsed_ms` on the monotonic clock."""
        counted_ms = self.confirmed_ms + elapsed_ms
        confirmed_ms = min(wall_ms, max(counted_ms, block_ms))
        has_leapt = confirmed_ms > counted_ms + LEAP_MS
        stood_ms = {}
        for deadline in deadlines:
            if wall_ms < deadline.until_ms - ANNOUNCED_MS:
                continue
            key = deadline.id.hex()
            is_new = key not in self.stood_ms or (has_leapt and self.confirmed_ms < deadline.until_ms)
            stood_ms[key] = 0 if is_new else self.stood_ms[key] + elapsed_ms
        return Countdown(confirmed_ms, stood_ms)

    def is_announced(self, deadline: Deadline) -> bool:
        """Whether the deadline has a notice."""
        return deadline.id.hex() in self.stood_ms

    def remaining_ms(self, deadline: Deadline) -> int:
        """The running time until the deadline is due, unless a block confirms a later time; 0 if it is due."""
        notice_ms = NOTICE_MS - self.stood_ms.get(deadline.id.hex(), 0)
        return max(0, notice_ms, deadline.until_ms - self.confirmed_ms)
