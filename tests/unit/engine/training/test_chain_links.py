"""The streams of chained sums with a lying relay or a peer that acknowledges nothing, and the log's file."""

import asyncio
import os
from contextlib import aclosing
from dataclasses import replace

import pytest

from node.base.codec import decode, encode
from node.base.types import ZERO_DIGEST
from node.core.averaging.chained import Connected, Received
from node.core.transfer import ChunkSource
from node.edge.telemetry import SystemEntropy
from node.engine.exchange.requests import Ask
from node.engine.training.chain_links import (
    ID_BYTES,
    NO_MESSAGES,
    RELAYED_RESPONSE_MS,
    RESPONSE_BYTES_MAX,
    UNREAD_RANGES_MAX,
    ChainLinks,
)
from node.engine.training.requests import ChainRequest
from node.engine.training.sums_log import SumsLog
from tests.tools.tree_jobs import TreeWorld
from tests.unit.engine.training.test_chained import LONG, assert_centralized, contributions, reaching

pytestmark = [pytest.mark.tier("ci"), pytest.mark.virtual_time]

MIB = 1 << 20


class Routes:
    """Stands in for a member's fetcher. Each relay is a function from a request and the true server to a response."""

    def __init__(self, org, ends, relays):
        self._org, self._ends, self._relays = org, ends, relays

    def sources(self, holders):
        return tuple(ChunkSource(holders[0], via) for via in self._relays)

    async def stream(self, source, request):
        await asyncio.sleep(0.001)
        async for message in self._relays[source.via](
            request, lambda ask: self._ends[source.org].serve(self._org, ask)
        ):
            yield message


def honest(request, serve):
    return serve(request)


def linked(relays):
    """Member b reads from a through these relays."""
    ends = {}
    for org, peer, routes in (("a", "b", {"r": honest}), ("b", "a", relays)):
        ends[org] = ChainLinks(ZERO_DIGEST, 1, [peer], 2 * MIB, Routes(org, ends, routes), SystemEntropy())
    return ends["a"], ends["b"]


async def send_on_each_stream(links, messages):
    while True:
        if isinstance(await links.receive(), Connected):
            for message in messages:
                links.send("b", message)


async def received_on_one_stream(a, b, messages):
    got = []
    async with a, b, asyncio.timeout(60):
        sending = asyncio.create_task(send_on_each_stream(a, messages))
        try:
            while len(got) < len(messages):
                arrival = await b.receive()
                got = [*got, arrival.message] if isinstance(arrival, Received) else []
        finally:
            sending.cancel()
    return got


async def test_a_relay_that_acknowledges_what_it_withheld_does_not_stall_the_job(tmp_path):
    world = TreeWorld(tmp_path, 3, LONG, chained=True, participants=("m0", "m1"), minimum=2)
    world.delay = lambda org: 0.001
    async with world:
        await reaching(world, 5)
        relay, source, withheld = world.members["m2"].server, world.members["m0"].server, []
        forward = relay.serve

        async def serve(peer, raw):
            ask, response = decode(Ask, raw), [message async for message in forward(peer, raw)]
            if not withheld and contributions(world, "m1") >= 12 and len(response) > 1:
                withheld.extend(response[1:])
                request, response = decode(ChainRequest, ask.body), response[:1]
                forged = replace(request, have=request.have + len(withheld), duration_ms=0)
                assert [one async for one in source.serve("m2", encode(Ask(ask.kind, encode(forged), asker=peer)))]
                world.blocked.clear()
            for message in response:
                yield message

        relay.serve = serve
        world.blocked.add(("m1", "m0"))
        await world.members["m1"].stop()
        world.members["m1"].start()

        await world.until_done()
        await world.members["m2"].stop()
        del world.files[2]

        await assert_centralized(world)
        assert withheld


@pytest.mark.parametrize("forged", ["id", "hash"])
async def test_a_forged_header_loses_no_message(forged):
    lies = [forged]

    async def lying(request, serve):
        if request.writer and lies:
            # It acknowledges the first message, which the reader never got.
            assert [message async for message in serve(replace(request, have=1, duration_ms=0))]
            yield bytes(ID_BYTES + 32) if lies.pop() == "id" else request.writer + b"x" * 32
            return
        async for message in serve(request if request.writer else replace(request, duration_ms=0)):
            yield message

    assert await received_on_one_stream(*linked({"r": lying}), [b"1", b"2"]) == [b"1", b"2"]
    assert not lies


async def test_a_relay_that_forwards_only_headers_is_replaced():
    async def withholding(request, serve):
        async with aclosing(serve(request)) as response:
            yield await anext(response)

    assert await received_on_one_stream(*linked({"r": withholding, "s": honest}), [b"1"]) == [b"1"]


async def test_a_relay_that_is_slower_than_a_response_still_delivers_messages():
    async def slow(request, serve):
        async for message in serve(request):
            await asyncio.sleep(2 * RELAYED_RESPONSE_MS / 1000)
            yield message

    messages = [b"first", b"second"]

    assert await received_on_one_stream(*linked({"r": slow}), messages) == messages


async def test_a_relay_that_keeps_restarting_the_stream_is_replaced():
    requests = []

    async def restarting(request, serve):
        requests.append(request)
        async with aclosing(serve(request)) as response:
            header = await anext(response)
            if request.have:
                yield bytes(ID_BYTES) + NO_MESSAGES
            else:
                yield header
                yield await anext(response)

    assert await received_on_one_stream(*linked({"r": restarting, "s": honest}), [b"1", b"2"]) == [b"1", b"2"]
    assert len(requests) == 2


@pytest.mark.parametrize("acknowledges", [False, True])
async def test_only_a_peer_that_never_acknowledges_has_its_link_reset(acknowledges):
    ids, limit = set(), RESPONSE_BYTES_MAX + UNREAD_RANGES_MAX * 2 * MIB

    def reading(request, serve):
        ids.add(request.writer)
        return serve(request if acknowledges else replace(request, have=0, duration_ms=0))

    a, b = linked({"r": reading})
    async with a, b:
        assert (await a.receive(), await b.receive()) == (Connected("b"), Connected("a"))
        held, message = [], bytes(MIB)
        for _ in range(2 * limit // MIB):
            a.send("b", message)
            held.append(sum(map(len, a._links["b"].outbox)))
            await (b.receive() if acknowledges else asyncio.sleep(0.01))

    assert max(held) <= limit
    assert (len(ids - {b""}) == 1) is acknowledges


async def test_reading_a_log_writes_it_again_in_case_its_last_sync_failed(tmp_path):
    log = SumsLog(tmp_path / "sums.log")
    assert log.read() is None
    log.path.write_bytes(b"never synced")
    os.utime(log.path, (0, 0))

    assert log.read() == log.path.read_bytes() == b"never synced"
    assert log.path.stat().st_mtime > 0
