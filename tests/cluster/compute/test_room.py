"""How a machine's places are shared out."""

import asyncio
from dataclasses import replace

from node.base.work import Resources, WorkProgram, WorkRange
from node.edge.compute.slots import Room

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
    async with asyncio.timeout(0), room.place(WORK):
        pass


async def test_an_urgent_range_gets_the_next_free_place():
    room, served = Room(Resources(1, 1, 1)), []

    async def use(name, work):
        async with room.place(work):
            served.append(name)
            await asyncio.sleep(0)

    await asyncio.gather(use("first", WORK), use("second", WORK), use("urgent", replace(WORK, is_urgent=True)))

    assert served == ["first", "urgent", "second"]
