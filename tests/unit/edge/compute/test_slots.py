"""The queue of items when a cluster shrinks."""

import asyncio

import pytest

from node.base.work import Resources, WorkError, WorkProgram, WorkRange
from node.edge.compute.slots import Room


async def test_an_item_that_no_longer_fits_fails_and_does_not_block_later_ones():
    room = Room(Resources(3, 1 << 30))

    def work(cores):
        return WorkRange(WorkProgram("test", ""), [0], needs=Resources(cores, 1), pool_size=Resources(8, 1 << 30))

    async def run(cores):
        async with room.place(work(cores)):
            pass

    async with room.place(work(1)):
        large, small = asyncio.create_task(run(3)), asyncio.create_task(run(1))
        await asyncio.sleep(0)
        assert not small.done()

        room.resize(Resources(2, 1 << 30))

        await small
        with pytest.raises(WorkError, match=r"needs 3 cores .* now has 2 cores"):
            await large
