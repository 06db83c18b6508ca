"""Decides which messages one destination still needs, and remembers what it has received."""

import json
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from pydantic import TypeAdapter, ValidationError

from node.edge.storage import PRIVATE_MODE, write_atomically
from node.edge.storage.files import make_private_folder
from node.web.notifications.events import Event

_REMINDED = ("decision", "finding", "purge")
_Sent = dict[str, tuple[float, bool]]
"""By event key: when it was first sent, in Unix time, and whether its reminder was."""


class Outbox:
    """One destination's state, in one file. Methods that change it raise `OSError`."""

    def __init__(self, file: Path, remind_s: float) -> None:
        self._file = file
        self._remind_s = remind_s
        self._sent: _Sent | None = None
        with suppress(OSError, ValidationError):
            self._sent = TypeAdapter(_Sent).validate_json(file.read_bytes())

    @property
    def is_new(self) -> bool:
        """Whether the destination has never received a message."""
        return self._sent is None

    def due(self, events: Sequence[Event], now_s: float) -> list[tuple[Event, bool]]:
        """The events to send now, each with whether it is a reminder."""
        sent = self._sent or {}

        def needs_reminder(event: Event) -> bool:
            since_s, is_reminded = sent[event.key]
            return event.kind in _REMINDED and not is_reminded and now_s - since_s >= self._remind_s

        return [(event, event.key in sent) for event in events if event.key not in sent or needs_reminder(event)]

    def mark(self, delivered: Sequence[Event], current: Sequence[Event], now_s: float) -> None:
        """Record deliveries, and forget the events that are no longer current."""
        keys, before = {event.key for event in current}, self._sent
        self._sent = {key: entry for key, entry in (before or {}).items() if key in keys}
        self._sent |= {event.key: (now_s, event.key in self._sent) for event in delivered}
        if self._sent != before:
            make_private_folder(self._file.parent)
            write_atomically(self._file, json.dumps(self._sent).encode(), mode=PRIVATE_MODE)
