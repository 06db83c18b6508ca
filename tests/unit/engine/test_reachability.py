"""A member asks others to dial it, and they dial nothing but its card's addresses."""

import asyncio
from collections.abc import Collection

import pytest

from node.base.ports import LinkError
from node.base.types import Instant, OrgId
from node.core.transfer import ChunkSource
from node.engine.reachability import EACH_MS, RETRY_S, SETTLE_S, Reachability, ReachRequest
from node.ledger.contracts.membership import Present
from tests.tools.links import Links
from tests.tools.society import Society
from tests.tools.virtual_time import run_virtually

ADA, BOB = OrgId("ada"), OrgId("bob")
OPEN, CLOSED = "ada.example:7400", "ada.example:7401"


class SetClock:
    ms = 0

    def now(self) -> Instant:
        return Instant(self.ms, self.ms)


class World:
    """Ada, whose card has two addresses, and bob, who can dial one of them."""

    def __init__(self) -> None:
        self.society, self.links, self.clock = Society(["ada", "bob", "cid"]), Links("ada", "bob"), SetClock()
        card = self.society.card("ada", 2, addresses=(OPEN, CLOSED))
        assert self.society.call("ada", "present", Present(card, None)).accepted
        self.certificate = card.body.tls_certificate
        self.dialled: list[str] = []
        self.peers = [BOB]
        self.ada, self.bob = (self.reaching(org) for org in ("ada", "bob"))
        self.links["bob"].serve(self.bob.served())

    def reaching(self, org: str) -> Reachability:
        member = self.links[org]
        return Reachability(self.society.state, self.clock, member.fetcher, lambda: self.peers, self.proves)

    async def proves(self, address: str, certificates: Collection[bytes], timeout_s: float) -> bool:
        self.dialled.append(address)
        return address == OPEN and self.certificate in certificates


async def test_a_peer_tells_at_which_addresses_it_found_the_asker():
    world = World()

    assert await world.ada.ask(BOB)

    assert world.dialled == [OPEN, CLOSED]
    assert world.ada.status() == {"reached_by": {"bob": [OPEN]}}


async def test_a_peer_dials_nobody_more_often_than_it_says():
    world = World()
    await world.ada.ask(BOB)

    with pytest.raises(LinkError, match="ada may request only one reachability check every 30 s"):
        await world.links["ada"].fetcher.ask(ChunkSource(BOB), ReachRequest(), 1_000)
    assert len(world.dialled) == 2

    world.clock.ms = EACH_MS
    assert await world.ada.ask(BOB)


async def test_who_gives_no_answer_is_not_counted():
    world = World()
    world.links.cut.add((ADA, BOB))

    assert not await world.ada.ask(BOB)

    assert world.ada.status() == {"reached_by": {}}


def watch(scenario):
    """Run the scenario in virtual time, while ada runs her checks."""

    async def main(_):
        world = World()
        checks = asyncio.create_task(world.ada.run())
        try:
            await scenario(world)
        finally:
            checks.cancel()
            await asyncio.wait([checks])

    run_virtually(main)


def test_first_check_follows_the_first_link():
    async def scenario(world):
        world.peers = []
        await asyncio.sleep(10)
        assert world.dialled == []

        world.peers = [BOB]
        await asyncio.sleep(4)

        assert world.ada.status() == {"reached_by": {"bob": [OPEN]}}

    watch(scenario)


def test_new_address_discards_the_results_and_is_checked_once_the_peer_allows_it():
    async def scenario(world):
        await asyncio.sleep(10)
        card = world.society.card("ada", 3, addresses=(CLOSED,))
        assert world.society.call("ada", "present", Present(card, None)).accepted

        world.ada.on_block(world.society.height, None)
        await asyncio.sleep(SETTLE_S + 1)
        assert world.ada.status() == {"reached_by": {}}
        world.clock.ms = EACH_MS
        await asyncio.sleep(RETRY_S + SETTLE_S)

        assert world.ada.status() == {"reached_by": {"bob": []}}

    watch(scenario)


def test_block_without_a_new_address_keeps_the_results():
    async def scenario(world):
        await asyncio.sleep(10)

        world.ada.on_block(world.society.height, None)
        await asyncio.sleep(10)

        assert world.ada.status() == {"reached_by": {"bob": [OPEN]}}

    watch(scenario)


def test_lost_link_repeats_a_check_that_had_succeeded():
    async def scenario(world):
        world.peers = [BOB, OrgId("cid")]
        await asyncio.sleep(10)
        assert world.ada.status() == {"reached_by": {"bob": [OPEN]}}

        world.certificate = b"the port no longer answers"
        world.clock.ms = EACH_MS
        world.peers = [BOB]
        await asyncio.sleep(SETTLE_S + 2)

        assert world.ada.status() == {"reached_by": {"bob": []}}

    watch(scenario)
