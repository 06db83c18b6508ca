"""The capability that compares current events with what each destination has received, and sends the rest."""

import asyncio
import time
from collections import deque
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

import structlog

from node.api import Member
from node.app.folder.login import login_of
from node.app.folder.settings import Folder, Settings, SettingsError
from node.base.errors import EXPLAINED
from node.base.threads import run_in_thread
from node.edge.rpc import OperatorBackend
from node.edge.rpc.in_process import InProcessClient
from node.engine.capability import Capability
from node.web.notifications.destinations import Destination, read_destinations
from node.web.notifications.events import Event, StallWatch, current_events, finding_events
from node.web.notifications.outbox import Outbox

log = structlog.get_logger()

CHECK_S = 5.0
READ_S_MAX = 120.0
RETRY_CHECKS_MAX = 120
SEPARATE_MAX = 3
"""More events than this share one message."""
HOURLY_MAX = 30
"""Messages to one destination. Another member could otherwise flood it with proposals."""


class Notifier(Capability):
    """Each destination has its own loop, so one that fails or hangs delays no other."""

    def __init__(self, folder: Folder, settings: Settings, backend: OperatorBackend, check_s: float = CHECK_S) -> None:
        self._folder = folder
        self._org = settings.org
        self._settings = settings.notifications
        self._backend = backend
        self._check_s = check_s
        self._events: list[Event] = []
        self._errors: dict[str, str] = {}

    def status(self) -> Mapping[str, Any]:
        return {"notification_errors": [f"{name}: {error}" for name, error in self._errors.items()]}

    async def run(self) -> None:
        try:
            destinations = await run_in_thread(partial(read_destinations, self._folder.root, self._settings))
        except SettingsError as error:
            self._report("[notifications]", f"{error}, then restart the daemon")
            return
        stalls = StallWatch(self._settings.stall_minutes * 60)
        events: list[Event] | None = None
        async with (
            Member(self._folder.root, connect=lambda root: InProcessClient(root, self._backend)) as member,
            asyncio.TaskGroup() as group,
        ):
            while True:
                # The operator's socket may not be open yet.
                with suppress(*EXPLAINED):
                    async with asyncio.timeout(READ_S_MAX):
                        events = await current_events(member, self._org)
                # Damage or a hung disk can make those unreadable, and must still be reported.
                with suppress(*EXPLAINED):
                    status = await member.status()
                    self._events = [*(events or ()), *finding_events(status), *stalls.events(status, time.monotonic())]
                    # Not before the first reading: an empty list would make the outboxes forget what they have sent.
                    while destinations and events is not None:
                        group.create_task(self._serve(destinations.pop()))
                await asyncio.sleep(self._check_s)

    async def _serve(self, destination: Destination) -> None:
        outbox = Outbox(self._folder.notifications / f"{destination.key}.json", self._settings.remind_hours * 3_600)
        history = [event for event in self._events if event.kind == "job"]
        recent: deque[float] = deque(maxlen=HOURLY_MAX)
        checks = 1
        while True:
            await asyncio.sleep(checks * self._check_s)
            if len(recent) == HOURLY_MAX and time.monotonic() - recent[0] < 3_600:
                continue
            events, now_s, error = self._events, time.time(), ""
            if outbox.is_new:
                included, title, body = history, "Notifications are set up", self._link("/")
            else:
                included, title, body = self._next_message(outbox.due(events, now_s))
            if title:
                error = await run_in_thread(partial(destination.send, f"Lepton at {self._org}: {title}", body))
            if not error:
                recent.extend([time.monotonic()] if title else [])
                try:
                    await run_in_thread(partial(outbox.mark, included, events, now_s))
                except OSError as failure:
                    error = f"cannot record what was sent, so a restart may repeat it: {failure}"
            self._report(destination.name, error)
            checks = min(2 * checks, RETRY_CHECKS_MAX) if error else 1

    def _next_message(self, due: Sequence[tuple[Event, bool]]) -> tuple[list[Event], str, str]:
        """The events of the next message, its title and its body. All are empty if there is nothing to send."""
        if len(due) > SEPARATE_MAX:
            titles = sorted({"A training job has ended" if event.kind == "job" else event.title for event, _ in due})
            details = sorted({event.details for event, _ in due if event.details})
            return [event for event, _ in due], f"{len(due)} updates", "\n".join([*titles, *details, self._link("/")])
        for event, is_reminder in due:
            body = "\n".join(filter(None, (event.details, self._link(event.page))))
            return [event], f"{event.title} (reminder)" if is_reminder else event.title, body
        return [], "", ""

    def _link(self, page: str) -> str:
        """The page's address, which grants no access."""
        try:
            login = login_of(self._folder)
        except SettingsError, OSError:
            return "For details, run: lepton status"
        return f"{login.url or login.address}{page}"

    def _report(self, name: str, error: str) -> None:
        if error and self._errors.get(name) != error:
            log.warning("cannot send notifications", destination=name, reason=error)
        self._errors.pop(name, None)
        if error:
            self._errors[name] = error
