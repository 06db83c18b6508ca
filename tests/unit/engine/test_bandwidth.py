"""Responses that share bandwidth don't stall each other."""

import asyncio

from node.engine.exchange import Shaper, Share


async def test_a_response_in_progress_finishes_before_the_next_begins():
    shaper, passed = Shaper(lambda peer, _request, _direction: Share(peer, 1000, is_reserved=False)), []

    async def respond(peer):
        for number in range(3):
            await shaper.pace(peer, None, "sent", 100, is_first=not number)
            passed.append(peer)

    await asyncio.gather(respond("ada"), respond("bob"))

    assert passed == ["ada"] * 3 + ["bob"] * 3
    assert shaper.carried == {("ada", "sent"): 300, ("bob", "sent"): 300}
