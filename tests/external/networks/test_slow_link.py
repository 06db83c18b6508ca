"""Transfers and a secure job through relays that buffer without limit and forward 1 Mbit/s."""

import asyncio
import os
import time
from contextlib import AsyncExitStack

import pytest

from node.app.folder.settings import read_settings
from node.core.transfer import TransferProgress
from node.engine.exchange.reading import TooSlow, read_with_timeout
from node.ledger.contracts.training import JobState
from tests.tools.middleboxes import MBIT, SlowRelay

DEADLINE_S = 5
"""A job's default."""
CHUNK = os.urandom(2 << 20)


async def serve(peer, request):
    yield CHUNK[: int(request)]


async def fetch(party, peer, size):
    """Fetch as training does: give up after one deadline without progress."""
    progress = TransferProgress(DEADLINE_S, asyncio.get_running_loop().time())
    response = read_with_timeout(party.transport.fetch(peer.org, b"%d" % size), progress)
    assert b"".join([chunk async for chunk in response]) == CHUNK[:size]


@pytest.fixture
async def link(parties):
    a, b = await parties.start("a", bulk_server=serve), await parties.start("b", bulk_server=serve)
    async with SlowRelay(b.transport.bound_port, MBIT) as relay:
        a.members.where[b.org] = (relay.address,)
        parties.introduce(a, b, dial=False)
        await a.linked(b)
        await b.linked(a)
        yield a, b, relay


async def test_transfers_finish_in_both_directions_and_a_late_request_is_not_starved(link):
    a, b, relay = link

    async def late():
        await asyncio.sleep(6)
        await fetch(a, b, 1_000)

    began_s = time.monotonic()
    await asyncio.gather(fetch(a, b, len(CHUNK)), fetch(b, a, len(CHUNK)), late())

    print(f"utilization {len(CHUNK) / MBIT / (time.monotonic() - began_s):.2f}, backlog {relay.backlog_max} bytes")
    assert (a.heard.links, b.heard.links) == ([(b.org, True)], [(a.org, True)])


async def test_the_largest_control_message_arrives(link):
    a, b, _ = link

    a.transport.send(b.org, CHUNK)
    await asyncio.sleep(len(CHUNK) / MBIT)
    await b.heard.until(lambda: b.heard.messages)

    assert b.heard.messages == [(a.org, CHUNK)]
    assert (a.heard.links, b.heard.links) == ([(b.org, True)], [(a.org, True)])


async def test_a_peer_that_dies_in_a_transfer_misses_the_deadline_and_is_disconnected(link):
    a, b, relay = link
    transfer = asyncio.create_task(fetch(a, b, len(CHUNK)))
    await asyncio.sleep(DEADLINE_S + 1)
    assert not transfer.done()

    relay.is_dead, died_s = True, time.monotonic()
    with pytest.raises(TooSlow):
        await transfer
    print(f"transfer abandoned after {time.monotonic() - died_s:.1f} s")
    await a.heard.until(lambda: (b.org, False) in a.heard.links)
    await b.heard.until(lambda: (a.org, False) in b.heard.links)
    print(f"links closed after {time.monotonic() - died_s:.1f} s")


@pytest.mark.timeout(600)
async def test_a_secure_job_finishes_and_drops_a_frozen_member(tmp_path_factory, tools, secure_job):
    site = tools.Site(tmp_path_factory.mktemp("net"), ["east", "north", "south", "west"])
    async with AsyncExitStack() as stack:
        relays = {org: await stack.enter_async_context(SlowRelay(0, MBIT)) for org in site.orgs}
        site.found("slow", addresses={org: (relay.address,) for org, relay in relays.items()})
        for org, relay in relays.items():
            relay.port = int(read_settings(site.folder(org)).listen.rpartition(":")[2])
        stack.callback(site.stop)
        await site.start()
        job = secure_job(site)
        await job.start({"kind": "mlp", "hidden": [512, 256]}, rounds=3)
        await job.until(lambda state: state.current and state.current.training_round == 2, "the first round")

        site.pause("west")
        done = await job.until(lambda state: state.state is JobState.DONE, "the job to finish")

        assert done.aggregation.secure
        assert [job.contributors(1), job.contributors(3)] == [site.orgs, ("east", "north", "south")]
        site.kill("west")
    tools.assert_clean(site.logs())
