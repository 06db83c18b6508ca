"""Current time and time formats for the operator."""

import datetime
import time

from node.base.ports import StateReader
from node.ledger.system import later_ms

DAY_MS = 24 * 3_600_000


def now_ms(state: StateReader) -> int:
    """The current time for expiry checks: see `later_ms`."""
    return later_ms(state, time.time_ns() // 1_000_000)


def iso(time_ms: int) -> str:
    """Format a time as `2026-01-31T08:00:00Z`. Out-of-range times, which contracts may contain, stay numeric."""
    try:
        moment = datetime.datetime.fromtimestamp(time_ms / 1000, datetime.UTC)
    except (ValueError, OverflowError):
        return f"{time_ms} ms"
    return moment.isoformat(timespec="seconds").replace("+00:00", "Z")
