"""Slow is not dead: who brings bytes is waited for, and whoever brings as little as it can holds up nobody."""

import asyncio
from collections.abc import AsyncIterator

import pytest

from node.base.ports import PeerRefused
from node.base.types import OrgId
from node.engine.exchange import Fetcher, Search, Watch
from tests.tools.links import Text
from tests.tools.virtual_time import run_virtually

CHUNK = bytes(768 << 10)


class Sources:
    """Members that have three chunks and send them at the pace of their links; implements the port `Transport`."""

    def __init__(self, chunk_s: dict[str, float], parts: int = 1) -> None:
        self.chunk_s, self.parts = chunk_s, parts
        self.asked: list[str] = []

    def send(self, peer: OrgId, message: bytes) -> None: ...

    def cut(self, peer: OrgId, seconds: float, reason: str) -> None: ...

    def connected(self) -> frozenset[OrgId]:
        return frozenset(map(OrgId, self.chunk_s))

    async def fetch(self, peer: OrgId, request: bytes) -> AsyncIterator[bytes]:
        self.asked.append(peer)
        for _ in range(3):
            for _ in range(self.parts - 1):
                await asyncio.sleep(self.chunk_s[peer] / self.parts)
                yield b""
            await asyncio.sleep(self.chunk_s[peer] / self.parts)
            yield CHUNK


def fetched(sources: Sources, lost: list[float], limit_s: float = 1e6) -> float:
    """How many seconds it took with a deadline of five. `lost` gets when the text was called unobtainable."""

    async def main(loop):
        fetcher = Fetcher(OrgId("me"), sources, loop, tuple, lambda peer, reason: None)
        watch = Watch(unobtainable=lambda reason: lost.append(loop.time()))
        holders = [OrgId(holder) for holder in "abc"]
        text = Text(CHUNK, CHUNK, CHUNK)
        search = Search(text, lambda: holders, one_by_one=True, deadline_ms=5_000, watch=watch)
        async with asyncio.timeout(limit_s):
            await fetcher.fetch(search)
        return loop.time()

    return run_virtually(main)


@pytest.mark.parametrize(("chunk_s", "parts"), [(0.1, 1), (4.5, 1), (40.0, 12)])
def test_a_slow_source_is_waited_for_as_long_as_bytes_arrive(chunk_s, parts):
    sources = Sources(dict.fromkeys("abc", chunk_s), parts)

    took_s = fetched(sources, lost := [])

    assert sources.asked == ["a"]
    assert not lost
    assert took_s == pytest.approx(3 * chunk_s)


def test_a_silent_source_is_left_after_one_deadline():
    sources = Sources({"a": 1e9, "b": 0.1, "c": 0.1})

    took_s = fetched(sources, lost := [])

    assert sources.asked == ["a", "b"]
    assert not lost
    assert 5 < took_s < 6


def test_what_nobody_sends_is_unobtainable_after_two_deadlines():
    sources = Sources(dict.fromkeys("abc", 1e9))
    lost: list[float] = []

    with pytest.raises(TimeoutError):
        fetched(sources, lost, limit_s=60)

    assert lost == [pytest.approx(10, abs=1)]


class Refusing(Sources):
    """Members that take a moment to refuse. The last one has the text from `ready_s` on."""

    def __init__(self, count: int, ready_s: float) -> None:
        super().__init__({f"m{number:02}": 0.0 for number in range(count)})
        self.ready_s = ready_s

    async def fetch(self, peer: OrgId, request: bytes) -> AsyncIterator[bytes]:
        if peer != max(self.chunk_s) or asyncio.get_running_loop().time() < self.ready_s:
            await asyncio.sleep(0.2)
            raise PeerRefused("this member does not hold the result")
        yield CHUNK


@pytest.mark.parametrize("count", [1, 4, 12])
def test_a_sum_that_all_refuse_is_soon_called_lost_and_fetched_soon_after_it_is_made_again(count):
    sources, lost = Refusing(count, ready_s=20), []

    async def main(loop):
        fetcher = Fetcher(OrgId("me"), sources, loop, tuple, lambda peer, reason: None)
        watch = Watch(unobtainable=lambda reason: lost.append(loop.time()))
        await fetcher.fetch(Search(Text(CHUNK), lambda: sorted(sources.connected()), True, 60_000, 1_000, watch))
        return loop.time()

    took_s = run_virtually(main)

    one_turn_s = 0.2 * count
    assert len(lost) == 1
    assert 1 <= lost[0] <= max(1, one_turn_s) + 0.7
    assert 20 <= took_s <= 20 + one_turn_s + 0.7
