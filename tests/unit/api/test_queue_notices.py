"""What an approval says while its worker waits in a cluster's queue."""

import asyncio
from types import SimpleNamespace

from node.api.training.queue_notices import POLL_S, with_queue_notices
from node.base.clusters import queue_left_note, queue_note
from tests.tools.virtual_time import run_virtually


def test_the_start_and_the_end_of_a_wait_are_each_said_once():
    polls = iter([[], [queue_note("7")], [queue_note("7")]])
    said = []

    async def job(_):
        return {"notes": next(polls, [])}

    session = SimpleNamespace(client=SimpleNamespace(job=job), say=said.append)

    run_virtually(lambda _loop: with_queue_notices(session, b"", asyncio.sleep(10 * POLL_S)))

    assert said == [queue_note("7"), queue_left_note()]
