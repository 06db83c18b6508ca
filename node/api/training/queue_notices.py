"""Tells the caller of an approval why it takes long: the job's worker waits in a batch system's queue."""

import asyncio
from collections.abc import Awaitable
from contextlib import suppress
from typing import Final

from node.api.session import Session
from node.base.clusters import QUEUE_CODE, queue_left_note
from node.base.errors import ExplainedError

POLL_S: Final = 3.0


async def with_queue_notices[T](session: Session, job: bytes, call: Awaitable[T]) -> T:
    """Await a call that needs the job's worker, and meanwhile say which batch jobs it waits for."""
    watching = asyncio.create_task(_watch(session, job))
    try:
        return await call
    finally:
        watching.cancel()


async def _watch(session: Session, job: bytes) -> None:
    said = None
    # The call itself reports a daemon that has stopped.
    with suppress(ExplainedError):
        while True:
            await asyncio.sleep(POLL_S)
            notes = (await session.client.job(job))["notes"]
            waiting = next((note for note in notes if getattr(note, "code", None) == QUEUE_CODE), None)
            if waiting != said:
                session.say(waiting or queue_left_note())
                said = waiting
