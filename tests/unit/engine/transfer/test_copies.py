"""What a member keeps for others, alone: a state, what lies on the disk, and what it still takes."""

import asyncio
from collections.abc import AsyncIterator
from dataclasses import replace
from functools import partial
from pathlib import Path
from threading import Event
from typing import Any, cast

import pytest
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

from node.app.consent.exits.lending import permitted_lending
from node.base.codec import decode, encode
from node.base.crypto import seal
from node.base.ports import Transport, Writes
from node.base.types import Digest, OrgId, PublicKey
from node.core.permits import Journal
from node.edge.storage import FileSealer, write_atomically
from node.edge.telemetry import SystemClock
from node.edge.vault import ChunkStorage, Copies, Copy, Vault, Version, chunk_digest, chunks_root, open_source
from node.edge.vault.chunks import SEALED_BYTES_MAX
from node.edge.vault.records import to_bytes
from node.engine.exchange import Fetcher
from node.engine.exchange.requests import Ask, relay_info
from node.engine.transfer.copies import CopyKeeper, NoCopy, Restorer
from node.engine.transfer.library import Library
from node.engine.transfer.requests import ChunksRequest
from node.engine.transfer.serving import record_info
from node.ledger.contracts.replicas import REPLICAS, Drop, Hold, Release, Replicate
from node.ledger.contracts.resources import RESOURCES, Amount, Apply, Lend, Offer
from node.ledger.contracts.sharing import SHARING, Description, Register
from node.ledger.system import MEMBERS_KEY, Quorums
from node.testing.contract_bench import ContractBench
from tests.tools.society import Society

BOB = OrgId("bob")
WRITE = partial(write_atomically, mode=0o600)
CHUNK = b"sealed chunk"
KEY = X25519PrivateKey.from_private_bytes(bytes(range(32)))
SECRET, PUBLIC = KEY.private_bytes_raw(), PublicKey(KEY.public_key().public_bytes_raw())


def fetcher_of(org: OrgId, transport: Any) -> Fetcher:
    return Fetcher(org, cast(Transport, transport), SystemClock(), lambda: (SECRET,), lambda peer, reason: None)


def asked_for_copies(*data: str) -> ContractBench:
    """Bob is to keep these data sets, of one chunk each."""
    orgs = sorted({"bob", *(name.partition("/")[0] for name in data)})
    bench = ContractBench(REPLICAS, orgs)
    bench.state.apply(Writes(((MEMBERS_KEY, encode(Quorums(bench.members, bench.members))),), ()))
    for owned in data:
        owner, _, name = owned.partition("/")
        said = Description("csv", name, "tests", plain_bytes=0, chunks=1, columns=())
        bench.call(owner, "register", Register(name, Digest(bytes(32)), said), contract=SHARING)
        bench.call(owner, "replicate", Replicate(owned, 1, BOB))
    return bench


class Keeper:
    """Bob's, with room for so many chunks; what it says on the ledger stands in `told`."""

    def __init__(self, copies: Copies, bench: ContractBench, chunks: int) -> None:
        self.told: list[tuple[str, bytes]] = []
        library = Library(BOB, lambda: cast(Vault, None), copies)
        self.keeper = CopyKeeper(
            BOB,
            bench.state,
            cast(Fetcher, None),
            copies,
            library,
            self._submit,
            bytes_max=chunks * SEALED_BYTES_MAX,
        )

    async def _submit(self, contract: str, method: str, payload: bytes) -> None:
        self.told.append((method, payload))


async def test_a_list_of_files_that_is_larger_than_a_chunk_counts_as_what_it_is(tmp_path):
    bench, copies = asked_for_copies("ada/first", "ada/second"), Copies(tmp_path, WRITE)
    files = bytes(3 * SEALED_BYTES_MAX)
    copies.place("ada/first", 1).put(chunk_digest(files), files)
    copies.keep(Copy("ada/first", 1, (chunk_digest(files),), b"sealed"))

    for member in (Keeper(copies, bench, 3), Keeper(Copies(tmp_path, WRITE), bench, 3)):
        assert await member.keeper.reconcile(()) == []
        assert [method for method, _ in member.told] == ["hold", "drop"]
        assert decode(Drop, member.told[1][1]).data == "ada/second"


async def test_no_owner_takes_the_room_of_the_others(tmp_path):
    greedy = [f"ada/{number:02}" for number in range(20)]
    member = Keeper(Copies(tmp_path, WRITE), asked_for_copies(*greedy, "cid/rows", "dot/rows"), 12)

    kept = await member.keeper.reconcile(())

    assert kept == [*((data, 1) for data in greedy[:8]), ("cid/rows", 1), ("dot/rows", 1)]
    dropped = [decode(Drop, payload) for _, payload in member.told]
    assert [drop.data for drop in dropped] == greedy[8:]
    assert dropped[0].why.endswith(f"of which ada may currently use {8 * SEALED_BYTES_MAX}")


async def test_an_owner_whom_nobody_shares_the_room_with_has_all_of_it(tmp_path):
    data = [f"ada/{number}" for number in range(5)]

    assert await Keeper(Copies(tmp_path, WRITE), asked_for_copies(*data), 4).keeper.reconcile(()) == [
        (name, 1) for name in data[:4]
    ]


async def test_leased_storage_comes_on_top_of_an_owners_part(tmp_path):
    bench = asked_for_copies("ada/first", "ada/second", "ada/third")
    storage = Amount(storage_mb=-(-2 * SEALED_BYTES_MAX // 1_000_000))
    bench.call("bob", "offer", Offer(storage, storage, 1_000), contract=RESOURCES)
    lease, _ = bench.call("ada", "apply", Apply(storage, 1_000, 100_000), contract=RESOURCES)
    assert len(await Keeper(Copies(tmp_path, WRITE), bench, 1).keeper.reconcile(())) == 1

    bench.call("bob", "lend", Lend((lease,)), contract=RESOURCES)

    assert len(await Keeper(Copies(tmp_path, WRITE), bench, 1).keeper.reconcile(())) == 3


async def test_copy_is_neither_fetched_nor_declined_while_its_offer_waits_for_confirmation(tmp_path):
    bench = asked_for_copies("ada/rows", "cid/rows")
    storage = Amount(storage_mb=100)
    bench.call("bob", "offer", Offer(storage, storage, 1_000), contract=RESOURCES)
    lease, _ = bench.call("ada", "apply", Apply(storage, 1_000, 100_000), contract=RESOURCES)
    bench.call("bob", "lend", Lend((lease,)), contract=RESOURCES)
    bench.state = permitted_lending(bench.state, Journal(), BOB, 0)
    member = Keeper(Copies(tmp_path, WRITE), bench, 0)

    assert await member.keeper.reconcile(()) == []
    assert [decode(Drop, payload).data for _, payload in member.told] == ["cid/rows"]


async def test_a_copy_that_is_released_and_asked_for_again_is_said_to_be_held_again(tmp_path):
    bench, copies = asked_for_copies("ada/rows"), Copies(tmp_path, WRITE)
    member = Keeper(copies, bench, 3)
    sealed = Copy("ada/rows", 1, (chunk_digest(CHUNK),), b"sealed")

    for _ in range(2):
        copies.place("ada/rows", 1).put(chunk_digest(CHUNK), CHUNK)
        copies.keep(sealed)
        await member.keeper.reconcile(())
        bench.call("bob", "hold", Hold("ada/rows", 1))
        bench.call("ada", "release", Release("ada/rows", 1, BOB))
        await member.keeper.reconcile(())
        assert copies.all() == []
        bench.call("ada", "replicate", Replicate("ada/rows", 1, BOB))

    assert [method for method, _ in member.told] == ["hold", "hold"]


class Relays:
    """A transport to relays of the owner's answers, each with what it brings as the record."""

    def __init__(self, **records: bytes) -> None:
        self._records = records

    def connected(self) -> frozenset[OrgId]:
        return frozenset(map(OrgId, self._records))

    async def fetch(self, peer: OrgId, request: bytes) -> AsyncIterator[bytes]:
        ask = decode(Ask, request)
        assert ask.source is not None
        answers = {"DigestsRequest": chunk_digest(CHUNK), "ChunksRequest": CHUNK, "RecordRequest": self._records[peer]}
        # Anybody can seal to bob.
        yield seal(PUBLIC, answers[ask.kind], relay_info(BOB, ask.source, ask, 0))


def asked_for_a_copy() -> Society:
    """Bob is to keep a data set of ada's, of one chunk, and two others may relay it."""
    society = Society(["ada", "bob", "cid", "dot"])
    said = Description("csv", "", "", plain_bytes=1, chunks=1, columns=())
    society.call("ada", "register", Register("rows", chunks_root([chunk_digest(CHUNK)]), said), contract="sharing")
    society.call("ada", "replicate", Replicate("ada/rows", 1, BOB), contract="replicas")
    return society


def keeper_of(copies: Copies, society: Society, transport: Relays) -> CopyKeeper:
    async def submit(contract: str, method: str, payload: bytes) -> None:
        pass

    fetcher = fetcher_of(BOB, transport)
    library, state = Library(BOB, lambda: cast(Vault, None), copies), society.state
    return CopyKeeper(BOB, state, fetcher, copies, library, submit, bytes_max=1 << 30)


async def test_a_record_that_one_relay_made_up_is_not_kept_for_the_owners(tmp_path):
    # Nobody but the owner can open it, and that looks only when its vault is lost.
    society, copies = asked_for_a_copy(), Copies(tmp_path, WRITE)

    with pytest.raises(NoCopy, match="directly or via relays"):
        await keeper_of(copies, society, Relays(cid=b"made up", dot=b"sealed")).get("ada/rows", 1)
    assert copies.all() == []

    await keeper_of(copies, society, Relays(cid=b"sealed", dot=b"sealed")).get("ada/rows", 1)
    kept = copies.get("ada/rows", 1)
    assert kept is not None
    assert kept.record == b"sealed"


class Holders:
    """A transport to members that keep copies, all with the same chunks, each with a record as it likes."""

    def __init__(self, chunks: list[bytes], **records: bytes) -> None:
        self._chunks = chunks
        self._records = records

    def connected(self) -> frozenset[OrgId]:
        return frozenset(map(OrgId, self._records))

    async def fetch(self, peer: OrgId, request: bytes) -> AsyncIterator[bytes]:
        ask = decode(Ask, request)
        match ask.kind:
            case "DigestsRequest":
                yield b"".join(map(chunk_digest, self._chunks))
            case "ChunksRequest":
                asked = decode(ChunksRequest, ask.body)
                for chunk in self._chunks[asked.start : asked.stop]:
                    yield chunk
            case "RecordRequest":
                yield self._records[peer]


def with_a_key_of_its_own(vault: Vault, version: Version) -> bytes:
    return to_bytes(replace(version, sealed_key=vault.encrypt_version_key(bytes(32), version.data, version.id)))


@pytest.mark.parametrize(
    "lie",
    [
        with_a_key_of_its_own,
        lambda vault, version: b"[]",
        lambda vault, version: b"[" * 100_000,
        lambda vault, version: to_bytes(version).replace(b'"plain_bytes": ', b'"plain_bytes": Infinity, "was": '),
    ],
    ids=["another key", "a list", "deep nesting", "an infinite number"],
)
async def test_a_lying_keeper_of_a_copy_does_not_stop_or_change_what_is_restored(tmp_path, lie):
    """The data key is on the owner's card, so that anybody can seal a record to it."""
    ada = OrgId("ada")
    (tmp_path / "rows.csv").write_text("a,b\n1,2\n")
    lost, vault = (Vault(tmp_path / at, ada, (SECRET,), PUBLIC, FileSealer(SECRET), WRITE) for at in ("lost", "new"))
    version = lost.add(open_source(tmp_path / "rows.csv"), "rows", label="", purpose="", now_ms=1)
    chunks = [ChunkStorage(version.place).get(digest, SEALED_BYTES_MAX) for digest in version.digests]
    society = Society(["ada", "bob", "cid", "dot"])
    said = Description("csv", "", "", plain_bytes=version.plain_bytes, chunks=len(chunks), columns=())
    society.call("ada", "register", Register("rows", version.root, said), contract="sharing")
    for keeper in ("bob", "cid"):
        society.call("ada", "replicate", Replicate("ada/rows", 1, OrgId(keeper)), contract="replicas")
        society.call(keeper, "hold", Hold("ada/rows", 1), contract="replicas")
    records = lie(vault, version), to_bytes(version)
    bobs, cids = (seal(PUBLIC, record, record_info("ada/rows", 1)) for record in records)
    fetcher = fetcher_of(ada, Holders(chunks, bob=bobs, cid=cids))
    library = Library(ada, lambda: vault, Copies(tmp_path / "new", WRITE))
    restorer = Restorer(ada, society.state, fetcher, library, lambda: vault, lambda: (SECRET,))

    restored = await restorer.restore("rows", 1, lambda target: None)

    (back,) = vault.extract(restored, tmp_path / "back")
    assert back.read_text() == "a,b\n1,2\n"


async def test_a_copy_that_is_released_while_it_is_written_down_is_not_there_afterwards_without_its_chunks(tmp_path):
    begun, let, written = Event(), Event(), Event()

    def write(path: Path, content: bytes) -> None:
        if path.suffix == ".record":
            begun.set()
            assert let.wait(10)
        WRITE(path, content)
        if path.suffix == ".chunks":
            written.set()

    society, copies = asked_for_a_copy(), Copies(tmp_path, write)
    keeper = keeper_of(copies, society, Relays(cid=b"sealed", dot=b"sealed"))
    getting = asyncio.ensure_future(keeper.get("ada/rows", 1))
    await asyncio.to_thread(begun.wait, 10)
    society.call("ada", "release", Release("ada/rows", 1, BOB), contract="replicas")

    getting.cancel()
    asyncio.get_running_loop().call_later(0.2, let.set)
    await asyncio.gather(getting, return_exceptions=True)
    assert await keeper.reconcile(()) == []
    await asyncio.to_thread(written.wait, 10)

    # Asked for again now, it would be told to be held.
    assert copies.all() == []
    assert [path for path in tmp_path.rglob("*") if path.is_file()] == []
