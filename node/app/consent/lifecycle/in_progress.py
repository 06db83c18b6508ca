"""Lets a stop win over an approval that began before it. Checking the data can take minutes."""

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Final

from node.app.consent.lifecycle.store import JournalFile
from node.base.messages import Message
from node.core.permits import Journal, Kind, Name, Permit, Stop
from node.edge.rpc import OperatorRefusal

OVERTAKEN: Final = Message.of(
    "nothing was approved, because it was refused or stopped while the approval was in progress; to see why: "
    "{lepton permit list} --all"
)
_BEGUN: ContextVar[tuple[JournalFile, int] | None] = ContextVar("begun", default=None)
"""The journal, and its length when the caller's approval began."""


@contextmanager
def approving(file: JournalFile) -> Iterator[None]:
    """Enter this before an approval's first `await`. Raises `OperatorRefusal`."""
    try:
        token = _BEGUN.set((file, file.read().length))
    except OSError as error:
        raise OperatorRefusal(f"nothing was sent: {error}") from error
    try:
        yield
    finally:
        _BEGUN.reset(token)


def later_stops() -> list[Stop]:
    """The stops since the caller's approval began. Raises `OSError`."""
    if (begun := _BEGUN.get()) is None:
        return []
    file, length = begun
    return file.read().stops_since(length)


def require_not_stopped(journal: Journal, permit: Permit, stops: list[Stop]) -> None:
    """Raises `OperatorRefusal` if one of these stops is meant for the permit. Call it within `JournalFile.update`."""
    if any(_concerns(journal, stop, permit) for stop in stops):
        raise OperatorRefusal(OVERTAKEN)


def _concerns(journal: Journal, stop: Stop, permit: Permit) -> bool:
    if stop.name == permit.name:
        return True
    if permit.name.kind is Kind.GRANT:
        # An authorization has no id yet, but every revocation leaves this stop.
        return stop.name == Name.of(Kind.AUTOMATIC, *permit.data, *permit.orgs)
    # A withdrawal from a study or a rule names only the versions that have a permit.
    stopped = journal.last(stop.name)
    if stopped is None or stop.keeps_results or not permit.family:
        return False
    return stopped.name.kind is permit.name.kind and stopped.family == permit.family
