"""Current time and time formats for the operator."""

import datetime
import time

from node.base.ports import StateReader
from node.ledger.system import later_ms

DAY_MS = 24 * 3_600_000
END_OF_DAY_MS = DAY_MS - 1
"""The time of day of an end that was typed as a date. Unlike the next midnight, it has that date in every report."""


def now_ms(state: StateReader) -> int:
    """The current time for expiry checks: see `later_ms`."""
    return later_ms(state, time.time_ns() // 1_000_000)


def iso(time_ms: int) -> str:
    """Format a time as `2026-01-31T08:00:00Z`. Out-of-range times, which contracts may contain, stay numeric."""
    try:
        moment = datetime.datetime.fromtimestamp(time_ms / 1000, datetime.UTC)
    except ValueError, OverflowError:
        return f"{time_ms} ms"
    return moment.isoformat(timespec="seconds").replace("+00:00", "Z")


def until_text(until_ms: int) -> str:
    """The end of an agreement or grant as it was typed: a date such as `2027-12-31`, or else a time in UTC."""
    if until_ms % DAY_MS == END_OF_DAY_MS:
        return iso(until_ms).partition("T")[0]
    return iso(until_ms)
