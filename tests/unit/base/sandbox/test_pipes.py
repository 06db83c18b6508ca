"""The parent's ends of a child's stdin and stdout."""

import asyncio
import random
from contextlib import closing

import pytest

from node.base.sandbox.pipes import Pipe


async def test_a_cancelled_transfer_is_completed_before_the_next():
    first = random.Random(0).randbytes(8 << 20)
    with closing(Pipe(to_child=True)) as pipe, pipe.child_end, pipe.child_end.makefile("rb") as child:
        sending = asyncio.create_task(pipe.transfer(first))
        start = await asyncio.to_thread(child.read, 4)
        assert sending.cancel()
        await asyncio.wait([sending])

        rest, _ = await asyncio.gather(asyncio.to_thread(child.read, len(first)), pipe.transfer(b"next"))

    assert start + rest == first + b"next"


@pytest.mark.parametrize("size", [1, 8 << 20])
async def test_closing_ends_a_waiting_transfer(size):
    pipe = Pipe(to_child=False)
    with pipe.child_end:
        reading = asyncio.create_task(pipe.transfer(memoryview(bytearray(size))))
        await asyncio.sleep(0)

        pipe.close()

        with pytest.raises(OSError, match=r"Bad file descriptor|closed"):
            await reading
