"""How a machine's places are shared out when ranges end early."""

import asyncio

from node.base.work import Resources, WorkProgram, WorkRange
from node.edge.compute.room import Room

WORK = WorkRange(WorkProgram("test", ""), [1], needs=Resources(1, 1, 1))


async def test_ranges_that_are_cancelled_together_leave_their_places_free():
    room, holds = Room(Resources(1, 1, 1)), asyncio.Event()

    async def hold():
        async with room.place(WORK):
            holds.set()
            await asyncio.Future()

    holder, waiter = asyncio.create_task(hold()), asyncio.create_task(hold())
    await holds.wait()

    holder.cancel()
    waiter.cancel()
    await asyncio.wait((holder, waiter))

    assert (holder.cancelled(), waiter.cancelled()) == (True, True)
    async with room.place(WORK) as gpus:
        assert gpus == (0,)
