"""What all topics of the Python client share."""

import asyncio

from node.api.session import warn_if_slow


async def test_who_waits_for_a_block_that_does_not_come_hears_why_it_takes_long():
    later, said = asyncio.Event(), []

    async def late():
        asyncio.get_running_loop().call_later(0.0, later.set)
        return await later.wait()

    await warn_if_slow(late(), said.append, after_s=0.0)
    assert ["still waiting" in words for words in said] == [True]
    await warn_if_slow(late(), said.append)
    assert len(said) == 1
