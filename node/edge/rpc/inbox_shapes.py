"""The JSON documents of the inbox."""

from collections.abc import Iterable
from typing import TypedDict


class InboxEntry(TypedDict):
    """Something that waits for a person at this member."""

    kind: str
    """Such as `job`, `study` or `motion`. Later releases may add kinds."""
    id: str
    what: str
    """One English sentence. It may have other members' text."""
    text: str
    """The same as a format string over `facts`, for translation."""
    facts: dict[str, str]
    title: str
    """A summary without other members' text."""
    page: str
    """The dashboard's page on which to act."""
    command: str
    """The command with which to begin."""
    operation: str
    """Only users who may perform this operation get the entry."""


def ids_of(inbox: Iterable[InboxEntry], kind: str) -> list[str]:
    """The ids of the entries of one kind."""
    return [entry["id"] for entry in inbox if entry["kind"] == kind]
