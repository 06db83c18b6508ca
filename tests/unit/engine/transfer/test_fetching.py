"""A fetch, alone: what is in the vault when it is revoked in its last moment."""

import asyncio
from functools import partial
from pathlib import Path
from threading import Event
from typing import Any, cast

import pytest
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

from node.base.codec import encode
from node.base.ports import Transport
from node.base.types import OrgId, PublicKey
from node.base.types.envelopes import Binding, VersionKey, envelope_digest, seal_version_key
from node.edge.storage import FileSealer, write_atomically
from node.edge.telemetry import SystemClock
from node.edge.vault import ChunkStorage, Download, Downloads, Vault, chunk_digest, chunks_root
from node.engine.exchange import Fetcher
from node.engine.transfer.fetching import FetchStatus, Stopped, VersionFetcher
from node.ledger.contracts.access import Ask, Fetch, Grant, Revoke, Seal
from node.ledger.contracts.agreements import Operation
from node.ledger.contracts.sharing import Description, Register
from tests.tools.society import Society

BOB, DATA, CHUNK = OrgId("bob"), "ada/rows", b"sealed"
KEY = X25519PrivateKey.from_private_bytes(bytes(range(32)))
WRITE = partial(write_atomically, mode=0o600)


class Alone:
    """A transport to nobody."""

    def connected(self) -> frozenset[OrgId]:
        return frozenset()


class Granted:
    """bob's fetch of ada's rows, with the key that ada sealed and what she says of them."""

    def __init__(self, folder, content, write=WRITE, changed=None) -> None:
        self.society = society = Society(["ada", "bob"])
        said = Description("csv", "", "", plain_bytes=1, chunks=1, columns=())
        root = chunks_root(list(content.digests))
        society.call("ada", "register", Register("rows", root, said), contract="sharing")
        self.asked = society.sign("bob", "request", Ask(DATA, "tests", Operation.DOWNLOAD, None, ""), contract="access")
        society.extend(self.asked)
        society.call("ada", "grant", Grant(self.asked.id), contract="access")
        chain, public = society.founding.chain, PublicKey(KEY.public_key().public_bytes_raw())
        envelope = seal_version_key(public, content, Binding(chain, None, DATA, 1, self.asked.id, BOB))
        society.call("ada", "seal", Seal(self.asked.id, 1, envelope_digest(envelope)), contract="access")
        fetch = society.sign("bob", "fetch", Fetch(self.asked.id, 1), contract="access")
        society.extend(fetch)

        secret = KEY.private_bytes_raw()
        self.vault = Vault(folder, BOB, (secret,), public, FileSealer(secret), write)
        clock, arrivals = SystemClock(), Downloads(folder, WRITE)
        self.arrival = Download(fetch.id, self.asked.id, DATA, 1, "download", encode(envelope))
        arrivals.keep(self.arrival)
        fetcher = Fetcher(BOB, cast(Transport, cast(Any, Alone())), clock, lambda: (secret,), lambda org, reason: None)
        self.fetcher = VersionFetcher(
            BOB,
            chain,
            society.state,
            clock,
            fetcher,
            arrivals,
            lambda: self.vault,
            lambda: (secret,),
            changed or asyncio.Event().wait,
        )


async def test_more_chunks_than_the_described_size_can_have_are_not_fetched(tmp_path):
    """Whoever asked for one byte would get what fills its disk, with which its daemon ends."""
    granted = Granted(tmp_path, VersionKey(bytes(32), bytes(16), "csv", 3, (chunk_digest(CHUNK),) * 3))

    with pytest.raises(Stopped, match=r"ada sent a key for 3 chunks, too many for the registered size in bytes \(1\)"):
        async with asyncio.timeout(10):
            await granted.fetcher.run(FetchStatus(granted.arrival))


async def test_what_is_revoked_while_its_record_is_written_leaves_no_record_without_chunks(tmp_path):
    begun, let, written, revoked = Event(), Event(), Event(), asyncio.Event()

    def write(path: Path, content: bytes) -> None:
        begun.set()
        assert let.wait(10)
        WRITE(path, content)
        if path.suffix == ".json":
            written.set()

    async def changed() -> None:
        await revoked.wait()

    digests = (chunk_digest(CHUNK),)
    granted = Granted(tmp_path, VersionKey(bytes(32), bytes(16), "csv", 1, digests), write, changed)
    vault, fetcher, arrival = granted.vault, granted.fetcher, granted.arrival
    place = ChunkStorage(vault.received(OrgId("ada")).home)
    place.put(digests[0], CHUNK)

    fetching = asyncio.ensure_future(fetcher.run(FetchStatus(arrival)))
    assert await asyncio.to_thread(begun.wait, 10)
    assert granted.society.call("ada", "revoke", Revoke(granted.asked.id, ""), contract="access").accepted
    revoked.set()
    asyncio.get_running_loop().call_later(0.3, let.set)
    with pytest.raises(Stopped):
        await fetching
    await asyncio.to_thread(fetcher.discard, arrival, "revoked")

    assert await asyncio.to_thread(written.wait, 10)
    assert [place.missing(version.digests, 100) for version in vault.all_received()] == [[]]
