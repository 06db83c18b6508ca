"""N members in one process: agreement, catch-up and restarts on the production assembly."""

import asyncio

import pytest

from node.base.codec import encode
from node.base.types import (
    Digest,
    PeerMessage,
    Signature,
    Transaction,
    TransactionBody,
    Transactions,
    transaction_signing_bytes,
)
from node.engine.capability import Capability
from node.engine.loop import SubmissionRefused
from node.ledger.contracts.sharing import Register
from node.testing.cluster import WAIT_S, Cluster


def register(name: str) -> bytes:
    return encode(Register(name, Digest(name.encode().ljust(32, b"\0"))))


@pytest.mark.parametrize("network", ["grpc", "memory"])
async def test_members_agree_and_one_that_was_away_catches_up(network):
    async with Cluster(members=4, network=network) as cluster:
        first = await cluster["m1"].submit("sharing", "register", register("one"))
        await cluster.until_height(first.height)
        await cluster.kill("m3")
        last = first
        for number in range(5):
            last = await cluster["m2"].submit("sharing", "register", register(f"away-{number}"))
            assert last.receipt.accepted
        await cluster.restart("m3")
        await cluster.until_height(last.height)
        replicas = [member.up.engine.replica for member in cluster.running]
        assert len({replica.head_digest for replica in replicas}) == 1
        assert len({replica.state_root for replica in replicas}) == 1


async def test_until_height_returns_after_the_components_have_seen_the_block(monkeypatch):
    async with Cluster(members=1, network="memory") as cluster:
        (member,), seen = cluster.running, []
        monkeypatch.setattr(member.up.backend, "committed", seen.append)
        record = await member.submit("sharing", "register", register("one"))

        await cluster.until_height(record.height)

        assert record.height in seen


@pytest.mark.tier("release")
async def test_a_member_catches_up_on_large_blocks():
    async with Cluster(members=4, network="memory") as cluster:
        await cluster.kill("m3")
        records = await asyncio.gather(
            *(cluster["m2"].submit("sharing", "register", register(f"many-{number}")) for number in range(200))
        )
        member = await cluster.restart("m3")
        await cluster.until_height(max(record.height for record in records))
        assert member.up.engine.replica.state_root == cluster["m2"].up.engine.replica.state_root


@pytest.mark.tier("release")
@pytest.mark.parametrize("members", [1, 2, 3, 5, 7])
async def test_any_number_of_members_agrees(members):
    async with Cluster(members=members, network="memory") as cluster:
        record = await cluster[f"m{members}"].submit("sharing", "register", register("data"))
        assert record.receipt.accepted
        await cluster.until_height(record.height)


async def test_who_waits_for_a_transaction_hears_that_another_took_its_nonce():
    cut: set[str] = set()
    async with Cluster(
        members=4, network="memory", refuses=lambda one, other, bulk: bool(cut & {one, other})
    ) as cluster:
        away, other = cluster["m1"], cluster["m2"]

        def signed(name: str) -> Transaction:
            body = TransactionBody(away.up.chain, away.org, 7, 1 << 45, "sharing", "register", register(name))
            signer = away.keys.signer(away.card.body.node_key)
            return Transaction(body, Signature(signer.sign(transaction_signing_bytes(body))))

        cut.add(away.org)
        first, second = signed("first"), signed("second")
        assert await away.up.engine.submit((first,)) == [None]
        waiting = asyncio.create_task(away.up.engine.final(first.id))
        # As when its owner forgot it in a restart, and the others did not.
        other.up.engine.peer_sent(away.org, encode(Transactions((second.encoded,)), PeerMessage))
        await other.up.engine.final(second.id)
        cut.clear()

        async with asyncio.timeout(WAIT_S):
            with pytest.raises(SubmissionRefused, match="submit it again"):
                await waiting


async def test_without_a_quorum_nothing_is_decided_and_nothing_is_lost():
    async with Cluster(members=4, network="memory") as cluster:
        first = await cluster["m1"].submit("sharing", "register", register("one"))
        await cluster.until_height(first.height)
        await cluster.kill("m3")
        await cluster.kill("m4")
        with pytest.raises(TimeoutError):
            await cluster["m1"].submit("sharing", "register", register("two"), timeout_s=3)
        assert cluster["m1"].height == first.height
        assert cluster["m2"].height == first.height
        await cluster.restart("m4")
        # What was handed in while there was no quorum is decided now, without restarting anybody else. The first block
        # may be empty: whose turn it is may be asked for one before it has heard what waits.
        await cluster.until(lambda: _is_registered(cluster, "m1/two"))
        assert _is_registered(cluster, "m1/one")


@pytest.mark.tier("release")
async def test_hundreds_that_wait_at_the_others_are_included_beside_what_is_signed_after_a_restart():
    async with Cluster(members=4, network="memory") as cluster:
        for org in ("m3", "m4"):
            await cluster.kill(org)

        async def hand_in(names):
            calls = [("sharing", "register", register(name)) for name in names]
            await cluster["m1"].up.submitter.submit_many(calls)

        before, after = ([f"{when}-{number}" for number in range(300)] for when in ("before", "after"))
        await hand_in(before)
        await cluster.until(lambda: cluster["m2"].up.engine.replica.pending == len(before))
        await cluster.kill("m1")
        await cluster.restart("m1")
        await cluster.until(lambda: bool(cluster["m1"].up.engine.replica.tips))
        await hand_in(after)
        for org in ("m3", "m4"):
            await cluster.restart(org)

        await cluster.until(lambda: all(_is_registered(cluster, f"m1/{name}") for name in before + after))


def _is_registered(cluster: Cluster, name: str) -> bool:
    state = cluster["m4"].up.store.state
    return state.get(f"sharing/data/{name}".encode()) is not None


async def test_consensus_outlasts_a_capability_that_fails_at_every_block():
    class Broken(Capability):
        def on_block(self, height, writes):
            raise IndexError("a bug")

    async with Cluster(members=1, network="memory") as cluster:
        member = cluster["m1"]
        member.up.capabilities.append(Broken())

        records = [await member.submit("sharing", "register", register(name)) for name in ("one", "two")]

        assert [record.receipt.accepted for record in records] == [True, True]
        assert member.up.backend.status()["failures"] == {"Broken": "IndexError('a bug')"}
