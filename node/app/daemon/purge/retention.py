"""Announces the journal's `keep_until` dates, and purges the jobs and studies whose `Countdown` has run out."""

import asyncio
import math
from collections.abc import Mapping
from typing import Any, Final

import structlog
from pydantic import TypeAdapter, ValidationError

from node.app.consent.entries.deadlines import Deadline, open_deadlines
from node.app.consent.entries.purges import is_purged
from node.app.consent.entries.stops import new_stops
from node.app.consent.lifecycle.store import journal_of
from node.app.consent.lifecycle.withdrawals import Withdrawal
from node.app.daemon.consent.delivery import Withdrawals
from node.app.daemon.purge.countdown import LEAP_MS, Countdown
from node.app.daemon.purge.purger import Purger
from node.app.folder.settings import Folder
from node.app.text.keep_until import day_before
from node.base.codec import encode
from node.base.messages import Message
from node.base.ports import Clock, StateReader
from node.base.types import Digest
from node.core.permits import Kind, Name
from node.edge.rpc import LISTED_MAX, OperatorRefusal
from node.edge.rpc.purge_shapes import PurgeNotice
from node.edge.storage import PRIVATE_MODE, write_atomically
from node.edge.storage.files import make_private_folder
from node.engine.capability import Capability
from node.ledger.contracts import training
from node.ledger.system import head

CHECK_S: Final = 60.0
_WHY: Final = "the job's keep_until has passed"
_HOUR_MS: Final = 3_600_000
_COUNTDOWN: Final = TypeAdapter(Countdown)

log = structlog.get_logger()


class Retention(Capability):
    """Its decisions depend on nothing in the ledger but the time of the last block."""

    def __init__(
        self, folder: Folder, state: StateReader, clock: Clock, purger: Purger, withdrawals: Withdrawals
    ) -> None:
        self._path = folder.notifications / "countdown.json"
        self._state = state
        self._clock = clock
        self._purger = purger
        self._withdrawals = withdrawals
        self._journal = journal_of(folder)
        self._countdown = self._load()
        self._checked_ms = clock.now().mono_ms
        self._announced: list[Deadline] = []
        self._failed: dict[Digest, Deadline] = {}
        """The purges that have failed, which the journal may already have."""
        self._lock = asyncio.Lock()

    async def run(self) -> None:
        while True:
            try:
                await self.check()
            except OSError as error:
                log.warning("cannot check the dates of keep_until", reason=str(error))
            await asyncio.sleep(CHECK_S)

    def status(self) -> Mapping[str, Any]:
        try:
            journal = self._journal.read()
        except OSError:
            return {"purge_notices": []}  # The status reports an unreadable journal.
        # A person may have purged one since the last check.
        deadlines = [each for each in self._announced if each.id in self._failed or not is_purged(journal, each.id)]
        return {"purge_notices": [self._notice(deadline) for deadline in deadlines[:LISTED_MAX]]}

    async def check(self) -> None:
        """Advance the countdown, and act on what is due. Raises `OSError`."""
        async with self._lock:
            recorded = await asyncio.to_thread(lambda: open_deadlines(self._journal.read()))
            deadlines = list(dict.fromkeys([*self._failed.values(), *recorded]))
            self._advance(deadlines)
            for deadline in self._announced:
                if self._countdown.remaining_ms(deadline) == 0:
                    await self._expire(deadline)
            # Last, because a purge may be what frees the disk.
            if deadlines:
                await asyncio.to_thread(self._save)

    def _advance(self, deadlines: list[Deadline]) -> None:
        now = self._clock.now()
        self._countdown = self._countdown.advanced(
            deadlines,
            elapsed_ms=now.mono_ms - self._checked_ms,
            wall_ms=now.wall_ms,
            block_ms=head(self._state).time_ms,
        )
        self._checked_ms = now.mono_ms
        self._announced = [deadline for deadline in deadlines if self._countdown.is_announced(deadline)]

    async def _expire(self, deadline: Deadline) -> None:
        name = Name.of(Kind.JOB, deadline.id)
        if any(permit.name == name for permit in self._journal.read().unfinished()):
            # The job has until the next check to end here, so that no file is deleted under its worker.
            await self._leave(deadline.id)
            return
        try:
            await self._purger.expire(deadline)
        except OperatorRefusal as refusal:
            if deadline.id not in self._failed:
                log.warning("cannot purge after keep_until", reason=str(refusal))
            self._failed[deadline.id] = deadline
        else:
            self._failed.pop(deadline.id, None)

    async def _leave(self, job: Digest) -> None:
        try:
            leave = Withdrawal(training.CONTRACT, "leave", encode(training.Leave(job, _WHY)))
            await self._withdrawals.submit(leave, None)
        except OperatorRefusal as refusal:
            log.warning("cannot tell the ledger that this member has left a job", reason=str(refusal))
        finally:
            # Whatever the ledger's state has made of that call.
            self._journal.reconcile(lambda journal: new_stops(journal, [Name.of(Kind.JOB, job)], _WHY))

    def _notice(self, deadline: Deadline) -> PurgeNotice:
        return {
            "kind": "study" if deadline.is_study else "job",
            "id": deadline.id.hex(),
            "keep_until": day_before(deadline.until_ms),
            "what": self._describe(deadline),
        }

    def _describe(self, deadline: Deadline) -> str:
        fields = {"id": deadline.id.hex()[:8], "name": deadline.name, "day": day_before(deadline.until_ms)}
        wall_ms = self._clock.now().wall_ms
        if deadline.id in self._failed:
            return Message.finding(
                "purge-failed",
                "{name} ({id}) was to be kept until {day}, but its files cannot be deleted. The daemon's log says why.",
                **fields,
            )
        if wall_ms < deadline.until_ms:
            return Message.note("purge-announced", "{name} ({id}) will be purged after {day}.", **fields)
        if wall_ms > self._countdown.confirmed_ms + LEAP_MS:
            return Message.finding(
                "purge-awaits-clock",
                "{name} ({id}) is kept until {day}. That has passed by this machine's clock, but the ledger's time is "
                "earlier. Check the clock, and the connection to the other members.",
                **fields,
            )
        return Message.note(
            "purge-imminent",
            "{name} ({id}) was to be kept until {day}, and will be purged within {hours} h. If that day has not "
            "passed, correct this machine's clock.",
            hours=max(1, math.ceil(self._countdown.remaining_ms(deadline) / _HOUR_MS)),
            **fields,
        )

    def _load(self) -> Countdown:
        try:
            return _COUNTDOWN.validate_json(self._path.read_bytes())
        except OSError, ValidationError:
            return Countdown()

    def _save(self) -> None:
        make_private_folder(self._path.parent)
        write_atomically(self._path, _COUNTDOWN.dump_json(self._countdown), mode=PRIVATE_MODE)
