"""Requests between members: who is answered, when, over which way, and what happens to false answers."""

import asyncio
from contextlib import AsyncExitStack, aclosing
from dataclasses import replace
from hashlib import sha256
from typing import Any

import pytest

from node.base.codec import encode
from node.base.ports import BulkRefused
from node.base.types import Digest, OrgId
from node.core.transfer import ChunkSource
from node.engine.exchange import PIECE_BYTES, CorruptSources, File, Search
from node.engine.exchange.requests import ask_for
from tests.tools.links import Archive, Links, PartsRequest, Text

ADA, BOB, CID, DOT = (OrgId(name) for name in ("ada", "bob", "cid", "dot"))
CONTENT = bytes(range(256)) * (PIECE_BYTES // 256) + b"rest"


def file() -> File:
    return File(PartsRequest(0, 1), Digest(sha256(CONTENT).digest()), len(CONTENT))


async def test_a_long_chunk_arrives_whole():
    links = Links("ada", "bob")
    links["bob"].serve(Archive([CONTENT]).served())
    wanted = file()

    await links["ada"].fetcher.fetch(Search(wanted, lambda: [BOB]))

    assert wanted.content == CONTENT


async def test_an_early_request_is_held_until_the_ledger_allows_its_answer():
    links, archive = Links("ada", "bob"), Archive([b"one", b"two"], refusal="not yet")
    links["bob"].serve(archive.served())
    text = Text(b"one", b"two")
    links["ada"].fetcher.ask_early(BOB, text.request(0, 2))
    await asyncio.sleep(0)
    assert archive.left == []

    archive.refusal = None
    links["bob"].server.changed()
    await links["ada"].fetcher.fetch(Search(text, lambda: [BOB], one_by_one=True))

    assert text.missing == []
    assert links.asked == [(ADA, BOB)]


class CancelledOnArrival(Text):
    """Like the last share that a round needs, its arrival cancels the work that fetches it."""

    async def take(self, index, message):
        asyncio.get_running_loop().call_soon(asyncio.current_task().cancel)
        return await super().take(index, message)


async def test_an_early_response_is_closed_without_the_garbage_collector(monkeypatch):
    links, text, responses = Links("ada", "bob"), CancelledOnArrival(b"one"), []
    links["bob"].serve(Archive([b"one"]).served())
    fetcher = links["ada"].fetcher
    fetch = fetcher._transport.fetch

    def keeping(peer, request):
        responses.append(fetch(peer, request))
        return responses[-1]

    monkeypatch.setattr(fetcher._transport, "fetch", keeping)
    fetcher.ask_early(BOB, text.request(0, 1))

    async with asyncio.timeout(30):
        await fetcher.fetch(Search(text, lambda: [BOB], one_by_one=True))

    assert [response.ag_frame for response in responses] == [None]


async def test_an_early_request_that_failed_is_made_again_when_it_is_time():
    links, text = Links("ada", "bob"), Text(b"one")
    links["ada"].fetcher.ask_early(BOB, text.request(0, 1))
    for _ in range(10):
        await asyncio.sleep(0)
    assert links.asked == [(ADA, BOB)]

    links["bob"].serve(Archive([b"one"]).served())
    async with asyncio.timeout(0.15):
        await links["ada"].fetcher.fetch(Search(text, lambda: [BOB], one_by_one=True))

    assert links.asked == [(ADA, BOB)] * 2


async def test_an_answer_ends_as_soon_as_the_right_to_it_does():
    links, archive = Links("ada", "bob"), Archive([b"one", b"two"])
    links["bob"].serve(archive.served())

    def revoke(sender: OrgId, receiver: OrgId, message: bytes) -> bytes:
        archive.refusal = "revoked"
        return message

    links.tamper = revoke
    text = Text(b"one", b"two")
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0.3):
            await links["ada"].fetcher.fetch(Search(text, lambda: [BOB]))

    assert list(text.come) == [0]


async def test_a_relay_reads_nothing_and_can_change_nothing():
    links = Links("ada", "bob", "cid", "dot")
    links.cut.add((ADA, BOB))
    links["bob"].serve(Archive([CONTENT]).served())
    seen: list[bytes] = []

    def spoil(sender: OrgId, receiver: OrgId, message: bytes) -> bytes:
        seen.append(message)
        return bytes(len(message)) if (sender, receiver) == (CID, ADA) else message

    links.tamper = spoil
    wanted = file()
    await links["ada"].fetcher.fetch(Search(wanted, lambda: [BOB]))

    assert wanted.content == CONTENT
    assert not any(CONTENT[:64] in message for message in seen)
    # Nobody can tell whether the relay or the source lied.
    assert links["ada"].faults == []


async def test_who_sends_false_data_is_blamed_and_left_for_others():
    links = Links("ada", "bob", "cid")
    links["bob"].serve(Archive([b"one", b"lie"]).served())
    links["cid"].serve(Archive([b"one", b"two"]).served())
    text = Text(b"one", b"two")

    await links["ada"].fetcher.fetch(Search(text, lambda: [BOB, CID], one_by_one=True))

    assert text.missing == []
    assert [org for org, _ in links["ada"].faults] == [BOB]


async def test_a_search_ends_when_everybody_lied():
    links = Links("ada", "bob", "cid")
    for org in ("bob", "cid"):
        links[org].serve(Archive([b"lie"]).served())

    with pytest.raises(CorruptSources, match="another text"):
        await links["ada"].fetcher.fetch(Search(Text(b"one"), lambda: [BOB, CID]))


async def test_a_short_answer_is_asked_of_one_after_the_other():
    links = Links("ada", "bob", "cid")
    links["bob"].serve(Archive([b"one"], refusal="never").served())
    links["cid"].serve(Archive([b"one"]).served())

    answers = [found async for found in links["ada"].fetcher.answers([BOB, CID], PartsRequest(0, 1), 10)]

    assert answers == [(ChunkSource(CID), b"one")]


@pytest.mark.parametrize(
    "request_",
    [b"", b"\0\0\0\5Parts", b"\0\0\0\xff" + bytes(20)],
)
async def test_what_is_no_request_is_refused(request_):
    links = Links("ada", "bob")

    with pytest.raises(BulkRefused):
        await anext(aiter(links["bob"].server.serve(ADA, request_)))


async def test_who_takes_nothing_of_what_is_relayed_to_it_leaves_the_others_a_place():
    links = Links("ada", "bob", "cid", "dot")
    links["bob"].serve(Archive([CONTENT]).served())

    def ask(asker: OrgId) -> Any:
        return aclosing(links["cid"].server.serve(asker, encode(replace(ask_for(PartsRequest(0, 1)), source=BOB))))

    async with AsyncExitStack() as stack:
        refusals = 0
        for _ in range(8):
            answer = await stack.enter_async_context(ask(ADA))
            try:
                assert await anext(answer)
            except BulkRefused:
                refusals += 1
        assert refusals
        async with ask(DOT) as answer:
            assert await anext(answer)
    async with ask(ADA) as answer:
        assert await anext(answer)


async def test_nothing_is_relayed_to_strangers_or_in_a_circle():
    links = Links("ada", "bob", "cid")
    links["bob"].serve(Archive([b"one"]).served())
    ask = ask_for(PartsRequest(0, 1))

    for asker, wanted in (
        (ADA, replace(ask, source=ADA)),
        (ADA, replace(ask, source=CID)),
        (CID, replace(ask, asker=OrgId("eve"))),
    ):
        with pytest.raises(BulkRefused, match=r"three different members|cannot receive relayed"):
            await anext(links["cid" if wanted.source else "bob"].server.serve(asker, encode(wanted)))


@pytest.mark.parametrize("false_pieces", [1, 3])
async def test_a_source_that_completes_anothers_false_part_of_a_file_is_not_blamed(false_pieces):
    links = Links("ada", "bob", "cid")
    links["bob"].serve(Archive([bytes(false_pieces * PIECE_BYTES)]).served())
    # The last part is what a server sends for an offset past the end.
    links["cid"].serve(Archive([CONTENT, CONTENT[PIECE_BYTES:], b"\0"]).served())
    tails = {PIECE_BYTES: PartsRequest(1, 2), 3 * PIECE_BYTES: PartsRequest(2, 3)}
    wanted = File(PartsRequest(0, 1), Digest(sha256(CONTENT).digest()), 4 * PIECE_BYTES, tails.__getitem__)

    await links["ada"].fetcher.fetch(Search(wanted, lambda: [BOB, CID], one_by_one=True))

    assert wanted.content == CONTENT
    assert links["ada"].faults == []
