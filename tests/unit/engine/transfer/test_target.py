"""A version that is fetched, alone: what a transfer that ends leaves behind."""

import asyncio
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from threading import Event
from typing import Any, cast

import pytest
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

from node.base.codec import decode
from node.base.crypto import seal
from node.base.ports import LinkError, Transport
from node.base.types import ZERO_DIGEST, Digest, OrgId
from node.core.transfer import RUN_CHUNKS_MAX
from node.edge.telemetry import SystemClock
from node.edge.vault import ChunkStorage, chunk_digest, chunks_root
from node.engine.exchange import CorruptSources, Fetcher
from node.engine.exchange.requests import Ask, relay_info
from node.engine.transfer.fetching import ask_digests
from node.engine.transfer.requests import ChunksRequest, Fetching
from node.engine.transfer.target import DownloadTarget

ADA, BOB, CID, DOT = (OrgId(name) for name in ("ada", "bob", "cid", "dot"))
CHUNKS = [b"chunk %d" % index for index in range(RUN_CHUNKS_MAX + 1)]
DIGESTS = b"".join(map(chunk_digest, CHUNKS))
KEY = X25519PrivateKey.from_private_bytes(bytes(range(32)))


def chunks_asked(request: bytes) -> ChunksRequest:
    return decode(ChunksRequest, decode(Ask, request).body)


def fetcher_of(transport: Any, blamed: Callable[[OrgId, str], None] = lambda org, reason: None) -> Fetcher:
    return Fetcher(ADA, cast(Transport, transport), SystemClock(), lambda: (KEY.private_bytes_raw(),), blamed)


async def pull(
    target: DownloadTarget, transport: Any, blamed: Callable[[OrgId, str], None] = lambda org, reason: None
) -> None:
    await target.find_missing()
    await fetcher_of(transport, blamed).fetch(target.search)


class SlowPlace(ChunkStorage):
    """Stores nothing before it is told to."""

    def __init__(self, folder: Path) -> None:
        super().__init__(str(folder))
        self.begun, self.let, self.stored = Event(), Event(), 0

    def put_if_valid(self, digest: Digest, sealed: bytes | memoryview) -> bool:
        if chunk_digest(sealed) == digest:
            self.begun.set()
            assert self.let.wait(10)
        is_true = super().put_if_valid(digest, sealed)
        self.stored += is_true
        return is_true


class LiesLater:
    """A transport to one member, which brings a true chunk, and a false one while that is being stored."""

    def __init__(self, place: SlowPlace) -> None:
        self._place = place

    def connected(self) -> frozenset[OrgId]:
        return frozenset({BOB})

    async def fetch(self, peer: OrgId, request: bytes) -> AsyncIterator[bytes]:
        asked = chunks_asked(request)
        if asked.start == 0:
            yield CHUNKS[0]
        else:
            await asyncio.to_thread(self._place.begun.wait, 10)
            yield b"another"


async def test_nothing_is_stored_after_a_transfer_has_ended(tmp_path):
    place = SlowPlace(tmp_path / "chunks")
    faults: list[OrgId] = []

    def blamed(org: OrgId, reason: str) -> None:
        faults.append(org)
        asyncio.get_running_loop().call_later(0.1, place.let.set)

    digests = [chunk_digest(chunk) for chunk in CHUNKS]
    target = DownloadTarget(Fetching(Digest(bytes(32))), digests, place, lambda: [BOB])

    with pytest.raises(CorruptSources, match="all sources sent corrupt data"):
        await pull(target, LiesLater(place), blamed)

    assert (faults, place.stored) == ([BOB], 1)


async def test_nothing_is_stored_after_a_transfer_that_was_cancelled_twice(tmp_path):
    place = SlowPlace(tmp_path / "chunks")
    target = DownloadTarget(Fetching(Digest(bytes(32))), [chunk_digest(CHUNKS[0])], place, lambda: [BOB])
    pulling = asyncio.ensure_future(pull(target, LiesLater(place)))
    await asyncio.to_thread(place.begun.wait, 10)

    pulling.cancel()
    for _ in range(10):
        # Until the transfer waits for its request, and that for the disk.
        await asyncio.sleep(0)
    pulling.cancel()
    asyncio.get_running_loop().call_later(0.1, place.let.set)
    await asyncio.gather(pulling, return_exceptions=True)

    assert (pulling.cancelled(), place.stored) == (True, 1)


class BackLater:
    """A transport to who keeps a copy, which breaks off and then lies, and to the owner once it is back."""

    def __init__(self) -> None:
        self._asked = 0
        self.linked = frozenset({BOB})

    def connected(self) -> frozenset[OrgId]:
        return self.linked

    async def fetch(self, peer: OrgId, request: bytes) -> AsyncIterator[bytes]:
        if decode(Ask, request).source is not None:
            raise LinkError("relays nothing")
        asked = chunks_asked(request)
        if peer == CID:
            for chunk in CHUNKS[asked.start : asked.stop]:
                yield chunk
            return
        self._asked += 1
        if self._asked == 1:
            raise LinkError("broke off")
        yield b"another"


async def test_an_owner_that_comes_back_is_asked_though_the_other_source_broke_off_and_then_lied(tmp_path):
    transport = BackLater()
    place = ChunkStorage(str(tmp_path / "chunks"))
    target = DownloadTarget(
        Fetching(Digest(bytes(32))), [chunk_digest(chunk) for chunk in CHUNKS], place, lambda: [CID, BOB]
    )
    asyncio.get_running_loop().call_later(0.5, setattr, transport, "linked", frozenset({BOB, CID}))

    async with asyncio.timeout(10):
        await pull(target, transport)

    assert target.done == len(CHUNKS)


class FalseRelay:
    """A transport to two relays of the member that has the chunks; the first brings bytes of its own."""

    def connected(self) -> frozenset[OrgId]:
        return frozenset({CID, DOT})

    async def fetch(self, peer: OrgId, request: bytes) -> AsyncIterator[bytes]:
        ask = decode(Ask, request)
        assert ask.source == BOB
        for count, message in enumerate(self.messages(peer)):
            yield seal(KEY.public_key().public_bytes_raw(), message, relay_info(ADA, BOB, ask, count))
            await asyncio.sleep(0.01)

    def messages(self, peer: OrgId) -> list[bytes]:
        return [DIGESTS if peer == DOT else bytes(len(DIGESTS))]


async def test_a_relay_that_changes_the_list_of_chunks_is_passed_over_and_nobody_else_is_blamed():
    faults: list[OrgId] = []
    fetcher = fetcher_of(FalseRelay(), lambda org, reason: faults.append(org))
    digests = [chunk_digest(chunk) for chunk in CHUNKS]

    async with asyncio.timeout(10):
        found = await ask_digests(fetcher, lambda: [BOB], Fetching(ZERO_DIGEST), chunks_root(digests), len(digests))

    assert list(found) == digests
    assert faults == []


class RelayOfCrumbs(FalseRelay):
    """The first relay brings the true bytes, one at a time."""

    def messages(self, peer: OrgId) -> list[bytes]:
        return [DIGESTS] if peer == DOT else [bytes([byte]) for byte in DIGESTS]


async def test_who_brings_an_answer_in_crumbs_holds_up_nobody():
    fetcher = fetcher_of(RelayOfCrumbs())
    digests = [chunk_digest(chunk) for chunk in CHUNKS]

    async with asyncio.timeout(10):
        found = await ask_digests(fetcher, lambda: [BOB], Fetching(ZERO_DIGEST), chunks_root(digests), len(digests))

    assert list(found) == digests
