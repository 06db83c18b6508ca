"""`keep_until` is the last day in files and documents, and the following midnight in UTC on the ledger."""

import datetime
from typing import Final

from node.app.text.timestamps import DAY_MS, iso
from node.base.messages import Message
from node.ledger.contracts.about import About, keep_until_of

_EPOCH: Final = datetime.date(1970, 1, 1)


def end_of(day: datetime.date | str | None) -> int | None:
    """The `keep_until_ms` for a last day, which may be in ISO 8601."""
    if day is None:
        return None
    if isinstance(day, str):
        day = datetime.date.fromisoformat(day)
    return ((day - _EPOCH).days + 1) * DAY_MS


def day_before(until_ms: int) -> str:
    """The last day, such as `2030-12-31`."""
    return iso(until_ms - 1).partition("T")[0]


def last_day(about: About | None) -> str | None:
    """The `keep_until` of a job's or study's document."""
    until_ms = keep_until_of(about)
    return None if until_ms is None else day_before(until_ms)


def keep_until_notes(day: str | None) -> list[str]:
    """What an approver must know about a `keep_until`, if there is one."""
    if day is None:
        return []
    note = Message.finding(
        "keep-until",
        "Each member's daemon deletes its models, results and logs of this after {day}. That cannot bind a modified "
        "daemon, exports or backups.",
        day=day,
    )
    return [note]
