"""Data sets from vault to vault among members in one process: fetched, stopped, resumed, carried, copied, restored."""

import asyncio
import os
import shutil
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, ClassVar

import numpy as np
import pytest

from node.app.consent.datasets.status import require_readable
from node.app.folder.vaults import registration, vault_of
from node.base.codec import encode
from node.base.ports import LinkError
from node.base.types import Digest, OrgId
from node.edge.rpc import OperatorRefusal
from node.edge.storage import KeyName
from node.edge.vault import Busy, Vault, VaultError, Version, open_source
from node.edge.vault.chunks import CHUNK_BYTES, SEALED_BYTES_MAX
from node.engine.exchange.requests import ask_for
from node.engine.transfer.fetching import holders
from node.engine.transfer.requests import ChunksRequest, EnvelopeRequest, Fetching
from node.ledger.contracts.access import Ask, Fetch, Grant, store
from node.ledger.contracts.agreements import Operation, Sign, Terms, Withdraw
from node.ledger.contracts.contract import view
from node.ledger.contracts.membership import Leave, Remove, Support
from node.ledger.contracts.replicas import NAME, Release, Replicate, replica
from node.ledger.contracts.sharing import Authorize, Unauthorize
from node.testing.cluster import Cluster, ClusterMember

DATA = "m1/rows"
WORDS = {"label": "Rows", "purpose": "tests", "now_ms": 1_000}
CHUNKS = 24
CUT_AFTER = 20
"""Fewer than the chunks. The key, asked for twice at most, and the beginnings of requests take up to twelve."""
TERM_MS = 3_600_000
M1, M2, M3 = OrgId("m1"), OrgId("m2"), OrgId("m3")


def vault(member: ClusterMember) -> Vault:
    return vault_of(member.folder, member.org, [key for key in member.keys.held if key.name is KeyName.DATA])


async def add(cluster: Cluster, folder: Path, chunks: int = CHUNKS) -> Version:
    """A data set of m1 that does not compress."""
    path = folder / "rows.npz"
    np.savez(path, a=np.frombuffer(os.urandom((chunks - 2) * CHUNK_BYTES + 1), np.uint8))
    version = await asyncio.to_thread(vault(cluster["m1"]).add, open_source(path), "rows", **WORDS)
    await say(cluster, "m1", "sharing", "register", registration(version))
    return version


async def say(cluster: Cluster, org: str, contract: str, method: str, call: Any) -> Digest:
    """A transaction that every member has executed."""
    record = await cluster[org].submit(contract, method, encode(call))
    assert record.receipt.accepted, record.receipt.reason
    await cluster.until_height(record.height)
    return record.receipt.transaction


async def granted(cluster: Cluster) -> tuple[Digest, Digest]:
    """An agreement of m1 and m2, and what m2 was granted under it."""
    expires_ms = cluster.clock.now().wall_ms + TERM_MS
    terms = Terms("Study", (M1, M2), (DATA,), ("tests",), (Operation.DOWNLOAD,), expires_ms, "")
    agreement = await say(cluster, "m1", "agreements", "draft", terms)
    await say(cluster, "m2", "agreements", "sign", Sign(agreement))
    request = await say(cluster, "m2", "access", "request", Ask(DATA, "tests", Operation.DOWNLOAD, agreement, ""))
    await say(cluster, "m1", "access", "grant", Grant(request))
    return agreement, request


async def state(member: ClusterMember) -> dict[str, Any]:
    (found,) = await member.up.backend.arrivals()
    return found


async def until(cluster: Cluster, org: str, wanted: str, done: int = 0, doing: str = "") -> dict[str, Any]:
    async with asyncio.timeout(30):
        while True:
            found = await state(cluster[org])
            if found["state"] == wanted and found["done"] >= done and doing in found["doing"]:
                return found
            await asyncio.sleep(0.01)


class Wires:
    """Bulk traffic that is cut: everything that a member asks for, from a number of pieces on; or between two."""

    def __init__(self) -> None:
        self.after: dict[str, int] = {}
        self.between: set[frozenset[str]] = set()

    def refuses(self, source: OrgId, target: OrgId, bulk: bool) -> bool:
        if not bulk:
            return False
        if source in self.after:
            self.after[source] -= 1
        return self.after.get(source, 1) <= 0 or frozenset((source, target)) in self.between


def received(member: ClusterMember) -> Version:
    return vault(member).received(OrgId("m1")).version("rows")


def files_in(folder: Path, suffix: str = "") -> list[Path]:
    """Unlike `rglob`, this tolerates subfolders that the daemon deletes meanwhile."""
    return [Path(parent, name) for parent, _, names in os.walk(folder) for name in names if name.endswith(suffix)]


def received_chunks(member: ClusterMember) -> list[Path]:
    return files_in(Path(vault(member).received(M1).home))


def is_sealed(cluster: Cluster, basis: Digest) -> bool:
    return store.sealed(view(cluster["m1"].up.store.state, "access"), basis, 1) is not None


def bulk_bytes(cluster: Cluster, source: str, target: str) -> int:
    assert cluster.memory is not None
    return cluster.memory.moved(OrgId(source), OrgId(target)).bulk


@pytest.mark.tier("release")
async def test_who_fetches_before_the_owner_has_decided_hears_that_its_request_waits(tmp_path: Path) -> None:
    async with Cluster(2, network="memory") as cluster:
        await add(cluster, tmp_path, chunks=3)
        request = await say(cluster, "m2", "access", "request", Ask(DATA, "tests", Operation.DOWNLOAD, None, ""))

        with pytest.raises(OperatorRefusal, match=f"its owner has not decided request {request.hex()[:8]}"):
            await cluster["m2"].up.backend.fetch_data(DATA, b"", 0)


async def test_broken_resumed_after_a_restart_of_both_and_stopped_when_it_is_revoked(tmp_path: Path) -> None:
    wires = Wires()
    async with Cluster(3, network="memory", refuses=wires.refuses) as cluster:
        version = await add(cluster, tmp_path)
        with pytest.raises(OperatorRefusal, match="m2 has no valid permission to fetch m1/rows"):
            await cluster["m2"].up.backend.fetch_data(DATA, b"", 0)
        for org in ("m2", "m3"):
            await say(cluster, "m1", "sharing", "authorize", Authorize(DATA, OrgId(org)))
            wires.after[org] = CUT_AFTER
            await cluster[org].up.backend.fetch_data(DATA, b"", 0)
            broken = await until(cluster, org, "fetching", done=5)
            assert broken["done"] < CHUNKS

        await cluster.kill("m2")
        await cluster.kill("m1")
        kept = {path: path.stat().st_mtime_ns for path in received_chunks(cluster["m2"])}
        before = bulk_bytes(cluster, "m1", "m2")
        del wires.after["m2"]
        await cluster.restart("m1")
        await cluster.restart("m2")
        await until(cluster, "m2", "here")
        assert vault(cluster["m2"]).verify(received(cluster["m2"])) == []
        assert received(cluster["m2"]).root == version.root
        assert len(kept) >= 5
        assert all(path.stat().st_mtime_ns == written for path, written in kept.items())
        assert bulk_bytes(cluster, "m1", "m2") - before <= (CHUNKS - len(kept) + 1) * SEALED_BYTES_MAX

        await say(cluster, "m1", "sharing", "unauthorize", Unauthorize(DATA, OrgId("m3")))
        del wires.after["m3"]
        stopped = await until(cluster, "m3", "stopped")
        assert "withdrawn" in stopped["why"]
        await cluster.until(lambda: received_chunks(cluster["m3"]) == [])
        # A modified client asks all the same.
        asked = encode(ask_for(ChunksRequest(Fetching(Digest(bytes.fromhex(stopped["fetch"]))), 1, 2)))
        with pytest.raises(LinkError, match=r"refused: .*withdrawn"):
            await anext(cluster["m3"].up.transport.fetch(OrgId("m1"), asked))


@pytest.mark.parametrize(
    ("ended", "words"),
    [("by its expiry", "has expired"), ("by the owner", "m1 withdrew"), ("by another", "m2 withdrew")],
)
async def test_the_end_of_an_agreement_stops_what_is_under_way_at_owner_and_holder(
    ended: str, words: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # The owner would also revoke the grant, a block later. The end of the agreement must be enough.
    monkeypatch.setattr("node.app.daemon.consent.follower.revocations", lambda *_: ())
    wires = Wires()
    async with Cluster(3, network="memory", refuses=wires.refuses) as cluster:
        await add(cluster, tmp_path)
        await say(cluster, "m1", "replicas", "replicate", Replicate(DATA, 1, OrgId("m3")))
        await cluster.until(lambda: held(cluster, "m3"))
        agreement, request = await granted(cluster)
        fetch = await say(cluster, "m2", "access", "fetch", Fetch(request, 1))
        asked = encode(ask_for(ChunksRequest(Fetching(fetch), 0, 8)))
        answers = [cluster["m2"].up.transport.fetch(OrgId(org), asked) for org in ("m1", "m3")]
        for answer in answers:
            assert await anext(answer)
        wires.after["m2"] = CUT_AFTER
        await cluster["m2"].up.backend.fetch_data(DATA, b"", 0)
        broken = await until(cluster, "m2", "fetching", done=5)

        match ended:
            case "by its expiry":
                cluster.clock.ahead_ms += TERM_MS
            case "by the owner":
                await say(cluster, "m1", "agreements", "withdraw", Withdraw(agreement, "over"))
            case "by another":
                await say(cluster, "m2", "agreements", "withdraw", Withdraw(agreement, "over"))
        del wires.after["m2"]

        stopped = await until(cluster, "m2", "stopped")
        assert broken["done"] < CHUNKS
        assert words in stopped["why"]
        await cluster.until(lambda: received_chunks(cluster["m2"]) == [])
        # A modified client does not stop by itself: its answers end between two chunks.
        for answer in answers:
            with pytest.raises(LinkError, match=f"refused: .*{words}"):
                await anext(answer)
        with pytest.raises(OperatorRefusal, match=r"m2 has no valid permission to fetch m1/rows|has expired"):
            await cluster["m2"].up.backend.fetch_data(DATA, b"", 0)


async def test_without_a_direct_link_another_member_relays_what_it_cannot_read(tmp_path: Path) -> None:
    wires = Wires()
    wires.between.add(frozenset(("m1", "m2")))
    async with Cluster(3, network="memory", refuses=wires.refuses) as cluster:
        await add(cluster, tmp_path, chunks=6)
        await say(cluster, "m1", "sharing", "authorize", Authorize(DATA, OrgId("m2")))
        await cluster["m2"].up.backend.fetch_data(DATA, b"", 0)
        await until(cluster, "m2", "here")
        assert vault(cluster["m2"]).verify(received(cluster["m2"])) == []
        assert bulk_bytes(cluster, "m1", "m2") == 0
        assert bulk_bytes(cluster, "m3", "m2") > 4 * CHUNK_BYTES


async def test_who_takes_nothing_of_what_is_relayed_to_it_does_not_stop_relays_for_others(tmp_path: Path) -> None:
    wires = Wires()
    wires.between |= {frozenset(("m1", "m2")), frozenset(("m1", "m4"))}
    async with Cluster(4, network="memory", refuses=wires.refuses) as cluster:
        await add(cluster, tmp_path, chunks=6)
        given = await say(cluster, "m1", "sharing", "authorize", Authorize(DATA, OrgId("m4")))
        fetch = await say(cluster, "m4", "access", "fetch", Fetch(given, 1))
        asked = encode(replace(ask_for(ChunksRequest(Fetching(fetch), 0, 6)), source=M1))
        answers = [cluster["m4"].up.transport.fetch(OrgId("m3"), asked) for _ in range(3)]
        for answer in answers:
            assert await anext(answer)

        await say(cluster, "m1", "sharing", "authorize", Authorize(DATA, M2))
        await cluster["m2"].up.backend.fetch_data(DATA, b"", 0)
        await until(cluster, "m2", "here")

        answers.append(cluster["m4"].up.transport.fetch(OrgId("m3"), asked))
        assert await anext(answers[-1])
        with pytest.raises(LinkError, match="refused: this member is already relaying 4 responses to m4"):
            await anext(cluster["m4"].up.transport.fetch(OrgId("m3"), asked))


async def test_a_removed_member_gets_nothing_through_one_that_stayed(tmp_path: Path) -> None:
    async with Cluster(4, network="memory") as cluster:
        await add(cluster, tmp_path, chunks=3)
        _, request = await granted(cluster)
        await cluster.until(lambda: is_sealed(cluster, request))
        fetch = await say(cluster, "m2", "access", "fetch", Fetch(request, 1))
        for org in ("m1", "m3", "m4"):
            await cluster[org].submit("membership", "support", encode(Support(Remove(M2))))
        await cluster.until(lambda: M2 not in cluster["m1"].up.transport.connected())

        asked = (ChunksRequest(Fetching(fetch), 0, 1), EnvelopeRequest(fetch))
        for inner in asked:
            with pytest.raises(LinkError, match="refused: m2 cannot receive relayed responses"):
                await anext(cluster["m4"].up.transport.fetch(M1, encode(replace(ask_for(inner), asker=M2))))


async def test_copies_of_an_owner_that_is_no_member_any_more_are_not_served_for_it_can_revoke_nothing(
    tmp_path: Path,
) -> None:
    async with Cluster(4, network="memory") as cluster:
        await add(cluster, tmp_path, chunks=3)
        await say(cluster, "m1", "replicas", "replicate", Replicate(DATA, 1, OrgId("m3")))
        await cluster.until(lambda: held(cluster, "m3"))
        _, request = await granted(cluster)
        fetch = await say(cluster, "m2", "access", "fetch", Fetch(request, 1))
        asked = encode(ask_for(ChunksRequest(Fetching(fetch), 0, 1)))
        assert await anext(cluster["m2"].up.transport.fetch(OrgId("m3"), asked))

        await cluster["m1"].submit("membership", "leave", encode(Leave()))
        await cluster.until(lambda: M1 not in cluster["m3"].up.transport.connected())

        with pytest.raises(LinkError, match="refused: the data's owner m1 is no longer a member"):
            await anext(cluster["m2"].up.transport.fetch(OrgId("m3"), asked))


async def test_first_download_waits_for_owner_despite_replica(tmp_path: Path) -> None:
    async with Cluster(4, network="memory") as cluster:
        await add(cluster, tmp_path, chunks=3)
        await say(cluster, "m1", "replicas", "replicate", Replicate(DATA, 1, M3))
        _, request = await granted(cluster)
        await cluster.until(lambda: held(cluster, "m3") and is_sealed(cluster, request))
        await cluster.kill("m1")

        await cluster["m2"].up.backend.fetch_data(DATA, b"", 0)
        await until(cluster, "m2", "waiting", doing="key from m1, which must be online")
        await cluster.restart("m1")
        await until(cluster, "m2", "here")

        assert vault(cluster["m2"]).verify(received(cluster["m2"])) == []


async def test_what_came_for_training_is_written_out_once_a_download_is_granted_and_moves_no_chunk_twice(
    tmp_path: Path,
) -> None:
    async with Cluster(2, network="memory") as cluster:
        await add(cluster, tmp_path, chunks=6)
        request = await say(cluster, "m2", "access", "request", Ask(DATA, "tests", Operation.TRAIN, None, ""))
        await say(cluster, "m1", "access", "grant", Grant(request))
        await cluster["m2"].up.backend.fetch_data(DATA, b"", 0)
        await until(cluster, "m2", "here")
        with pytest.raises(VaultError, match="--basis ID"):
            require_readable(cluster["m2"].folder, M2, received(cluster["m2"]))
        before = bulk_bytes(cluster, "m1", "m2")

        _, request = await granted(cluster)
        await cluster["m2"].up.backend.fetch_data(DATA, request, 0)
        await cluster.until(lambda: received(cluster["m2"]).received.basis == request)

        require_readable(cluster["m2"].folder, M2, received(cluster["m2"]))
        (written,) = vault(cluster["m2"]).extract(received(cluster["m2"]), tmp_path / "out")
        assert written.read_bytes() == (tmp_path / "rows.npz").read_bytes()
        assert bulk_bytes(cluster, "m1", "m2") - before < CHUNK_BYTES


@dataclass(frozen=True)
class KeyRequest:
    """What 0.6.0 sends as soon as a key is sealed."""

    TAG: ClassVar[str] = "KeyRequest"
    basis: Digest
    version: int


async def test_no_key_leaves_without_fetch(tmp_path: Path) -> None:
    async with Cluster(2, network="memory") as cluster:
        await add(cluster, tmp_path, chunks=3)
        _, request = await granted(cluster)
        await cluster.until(lambda: is_sealed(cluster, request))

        for early in (KeyRequest(request, 1), EnvelopeRequest(request)):
            with pytest.raises(LinkError, match="refused: "):
                await anext(cluster["m2"].up.transport.fetch(M1, encode(ask_for(early))))

        await cluster["m2"].up.backend.fetch_data(DATA, b"", 0)
        await until(cluster, "m2", "here")


async def test_start_deletes_prefetched_keys() -> None:
    async with Cluster(1, network="memory") as cluster:
        await cluster.kill("m1")
        folder = cluster["m1"].folder.vault / "received" / "envelopes"
        folder.mkdir(parents=True)
        (folder / f"{'0' * 64}-00000001").write_bytes(b"sealed")

        await cluster.restart("m1")

        await cluster.until(lambda: not folder.exists())


async def test_a_sealed_key_is_not_given_once_the_grant_is_revoked(tmp_path: Path) -> None:
    async with Cluster(2, network="memory") as cluster:
        await add(cluster, tmp_path, chunks=3)
        agreement, request = await granted(cluster)
        await cluster.until(lambda: is_sealed(cluster, request))
        fetch = await say(cluster, "m2", "access", "fetch", Fetch(request, 1))
        await say(cluster, "m2", "agreements", "withdraw", Withdraw(agreement, "over"))
        with pytest.raises(LinkError, match=r"refused: .*m2 withdrew"):
            await anext(cluster["m2"].up.transport.fetch(M1, encode(ask_for(EnvelopeRequest(fetch)))))


@pytest.mark.tier("release")
async def test_copies_bring_a_lost_vault_back_and_serve_and_a_holder_that_lies_is_found_out(tmp_path: Path) -> None:
    async with Cluster(4, network="memory") as cluster:
        version = await add(cluster, tmp_path)
        for org in ("m2", "m3"):
            await say(cluster, "m1", "replicas", "replicate", Replicate(DATA, 1, OrgId(org)))
        await cluster.until(lambda: all(held(cluster, org) for org in ("m2", "m3")))

        shutil.rmtree(cluster["m1"].folder.vault)
        told = [told async for told in cluster["m1"].up.backend.restore_data("rows", 0)]
        assert told[-1]["done"] == CHUNKS
        restored = vault(cluster["m1"]).records.version("rows")
        assert (restored.root, restored.columns) == (version.root, version.columns)
        (back,) = vault(cluster["m1"]).extract(restored, tmp_path / "back")
        assert back.read_bytes() == (tmp_path / "rows.npz").read_bytes()

        # Every chunk at m3 is another one; m2 and the owner serve side by side.
        for path in (cluster["m3"].folder.vault / "replicas" / "sets" / DATA).glob("*/*/*"):
            sealed = path.read_bytes()
            path.write_bytes(sealed[:-1] + bytes([sealed[-1] ^ 1]))
        await say(cluster, "m1", "sharing", "authorize", Authorize(DATA, OrgId("m4")))
        await cluster["m4"].up.backend.fetch_data(DATA, b"", 0)
        await until(cluster, "m4", "here")
        assert vault(cluster["m4"]).verify(received(cluster["m4"])) == []
        assert min(bulk_bytes(cluster, org, "m4") for org in ("m1", "m2")) > SEALED_BYTES_MAX
        assert cluster["m4"].up.engine.conduct(OrgId("m3")) is not None
        assert cluster["m4"].up.engine.conduct(OrgId("m2")) is None

        await say(cluster, "m1", "replicas", "release", Release(DATA, 1, OrgId("m2")))
        await cluster.until(lambda: not files_in(cluster["m2"].folder.vault / "replicas", ".record"))


async def test_an_owner_that_gives_nothing_holds_up_nobody_elses_data(tmp_path: Path) -> None:
    async with Cluster(3, network="memory") as cluster:
        version = await add(cluster, tmp_path, chunks=3)
        for name in "abcd":
            # m3 has nothing of the kind in its vault.
            await say(cluster, "m3", "sharing", "register", replace(registration(version), name=name))
            await say(cluster, "m3", "replicas", "replicate", Replicate(f"m3/{name}", 1, M2))
            await say(cluster, "m3", "sharing", "authorize", Authorize(f"m3/{name}", M2))
            await cluster["m2"].up.backend.fetch_data(f"m3/{name}", b"", 0)

        await say(cluster, "m1", "replicas", "replicate", Replicate(DATA, 1, M2))
        await say(cluster, "m1", "sharing", "authorize", Authorize(DATA, M2))
        await cluster["m2"].up.backend.fetch_data(DATA, b"", 0)

        await cluster.until(lambda: held(cluster, "m2"))
        await cluster.until(lambda: [found.data for found in vault(cluster["m2"]).all_received()] == [DATA])


async def test_a_damaged_record_stops_no_member_when_a_transfer_is_stopped(tmp_path: Path) -> None:
    wires = Wires()
    async with Cluster(3, network="memory", refuses=wires.refuses) as cluster:
        await add(cluster, tmp_path)
        own = vault(cluster["m2"]).add(open_source(tmp_path / "rows.npz"), "own", **WORDS)
        record = cluster["m2"].folder.vault / "sets" / "own" / f"{own.number:06}.json"
        whole = record.read_bytes()
        record.write_bytes(b"?" + whole[1:])
        await say(cluster, "m1", "sharing", "authorize", Authorize(DATA, M2))
        wires.after["m2"] = CUT_AFTER
        await cluster["m2"].up.backend.fetch_data(DATA, b"", 0)
        await until(cluster, "m2", "fetching", done=5)
        await say(cluster, "m1", "sharing", "unauthorize", Unauthorize(DATA, M2))
        await until(cluster, "m2", "stopped")
        for _ in range(2):
            await cluster.kill("m2")
            await cluster.restart("m2")
            await until(cluster, "m2", "stopped")
            await say(cluster, "m2", "sharing", "register", registration(own))
            own = replace(own, root=Digest(bytes(32)))
        record.write_bytes(whole)
        await cluster.kill("m2")
        await cluster.restart("m2")
        await cluster.until(lambda: received_chunks(cluster["m2"]) == [])


def copied_chunks(member: ClusterMember) -> list[Path]:
    """Of copies that it keeps for others, whole or not."""
    return files_in(member.folder.vault / "replicas")


@pytest.mark.tier("release")
async def test_a_copy_comes_and_brings_the_vault_back_over_relays_alone(tmp_path: Path) -> None:
    async with Cluster(4, network="memory", refuses=lambda one, other, bulk: {one, other} == {M1, M2}) as cluster:
        await add(cluster, tmp_path, chunks=3)
        await say(cluster, "m1", "replicas", "replicate", Replicate(DATA, 1, M2))
        await cluster.until(lambda: held(cluster, "m2"))
        shutil.rmtree(cluster["m1"].folder.vault)
        assert [told async for told in cluster["m1"].up.backend.restore_data("rows", 0)][-1]["done"] == 3


@pytest.mark.parametrize("how", ["while it runs", "while it is away"])
async def test_a_copy_that_is_released_on_its_way_leaves_nothing(tmp_path: Path, how: str) -> None:
    wires = Wires()
    async with Cluster(4, network="memory", refuses=wires.refuses) as cluster:
        await add(cluster, tmp_path)
        wires.after["m2"] = CUT_AFTER
        await say(cluster, "m1", "replicas", "replicate", Replicate(DATA, 1, M2))
        await cluster.until(lambda: len(copied_chunks(cluster["m2"])) > 5)
        if how == "while it is away":
            await cluster.kill("m2")
        record = await cluster["m1"].submit("replicas", "release", encode(Release(DATA, 1, M2)))
        assert record.receipt.accepted
        if how == "while it is away":
            await cluster.restart("m2")
        await cluster.until(lambda: copied_chunks(cluster["m2"]) == [])


@pytest.mark.tier("release")
async def test_a_copy_stays_whole_when_another_of_the_same_chunks_is_released(tmp_path: Path) -> None:
    async with Cluster(3, network="memory") as cluster:
        version = await add(cluster, tmp_path, chunks=4)
        # Whoever has fetched a data set can say that it is his own.
        shutil.copytree(vault(cluster["m1"]).default_place, vault(cluster["m2"]).default_place)
        claimed = replace(
            version, owner=M2, sealed_key=vault(cluster["m2"]).encrypt_version_key(b"", "m2/rows", version.id)
        )
        vault(cluster["m2"]).records.keep(claimed)
        await say(cluster, "m2", "sharing", "register", registration(claimed))
        for owner in ("m1", "m2"):
            await say(cluster, owner, "replicas", "replicate", Replicate(f"{owner}/rows", 1, M3))
        records = cluster["m3"].folder.vault / "replicas" / "sets"
        await cluster.until(lambda: len(files_in(records, ".chunks")) == 2)

        await say(cluster, "m2", "replicas", "release", Release("m2/rows", 1, M3))

        await cluster.until(lambda: len(files_in(records, ".record")) == 1)
        await cluster.until(lambda: M3 in holders(cluster["m1"].up.store.state, "m1/rows", 1))
        shutil.rmtree(cluster["m1"].folder.vault)
        assert [told async for told in cluster["m1"].up.backend.restore_data("rows", 0)][-1]["done"] == 4


@pytest.mark.tier("release")
async def test_what_is_brought_back_takes_no_place_of_what_was_added_since(tmp_path: Path) -> None:
    async with Cluster(2, network="memory") as cluster:
        lost = await add(cluster, tmp_path, chunks=3)
        await say(cluster, "m1", "replicas", "replicate", Replicate(DATA, 1, M2))
        await cluster.until(lambda: held(cluster, "m2"))
        shutil.rmtree(cluster["m1"].folder.vault)
        added = await add(cluster, tmp_path, chunks=4)

        told = [told async for told in cluster["m1"].up.backend.restore_data("rows", 1)]

        assert told[-1]["done"] == 3
        kept = vault(cluster["m1"]).records.versions("rows")
        assert {version.root for version in kept} == {lost.root, added.root}
        assert [vault(cluster["m1"]).verify(version) for version in kept] == [[], []]


@pytest.mark.tier("release")
async def test_an_adding_waits_until_a_version_is_brought_back(tmp_path: Path) -> None:
    wires = Wires()
    async with Cluster(2, network="memory", refuses=wires.refuses) as cluster:
        await add(cluster, tmp_path)
        await say(cluster, "m1", "replicas", "replicate", Replicate(DATA, 1, M2))
        await cluster.until(lambda: held(cluster, "m2"))
        shutil.rmtree(cluster["m1"].folder.vault)
        wires.after["m1"] = CUT_AFTER
        restoring = cluster["m1"].up.backend.restore_data("rows", 0)
        async for told in restoring:
            if told["done"] >= 5:
                break
        with pytest.raises(Busy):
            vault(cluster["m1"]).add(open_source(tmp_path / "rows.npz"), "others", **WORDS)
        del wires.after["m1"]
        assert [told async for told in restoring][-1]["done"] == CHUNKS
        assert vault(cluster["m1"]).verify(vault(cluster["m1"]).records.version("rows")) == []


def held(cluster: Cluster, org: str) -> bool:
    found = replica(view(cluster["m1"].up.store.state, NAME), DATA, 1, OrgId(org))
    return found is not None and found.held_ms is not None
