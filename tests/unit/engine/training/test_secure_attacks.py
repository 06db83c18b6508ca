"""Secure jobs with participants that are curious, ask for forbidden shares, or deviate from the protocol."""

import asyncio
from dataclasses import replace

import numpy as np
import pytest

from node.base.codec import decode, encode
from node.base.ports import BulkRefused
from node.core.averaging.sum.integers import unpack24
from node.core.averaging.sum.leaves import UpdateChunk
from node.core.averaging.sum.masks import Unmasker
from node.core.averaging.sum.shares import Dealing, DealtShares, SeedRecovery, share_table
from node.engine.exchange.requests import ask_for
from node.engine.training.requests import LeavesRequest
from node.engine.training.secure import holding
from node.engine.training.secure.pieces import Revealed, RevealRequest, SharesRequest
from node.ledger.contracts.training import JobState, Phase
from tests.tools.secure_round import secret
from tests.tools.secure_world import ROWS, assert_weighted_mean, in_phase, secure_world
from tests.tools.training import TrainingWorld

pytestmark = [pytest.mark.tier("ci"), pytest.mark.virtual_time]


def record_received(world, spy):
    """Everything that is served to `spy`, as (sender, request, chunk)."""
    received = []

    def on_served(server, peer, request, chunk):
        if peer == spy:
            received.append((server, request, bytes(chunk)))

    world.on_served = on_served
    return received


def recovered_share(world, received, victim, known_seeds=None):
    """The share of the victim's values in the received leaves that the receiver can recover.

    It removes the masks of `known_seeds` and of every seed that the received shares determine, then reads the leaves.
    """
    job, record = world.job, world.record(1)
    request, chunk = next((r, c) for org, r, c in received if org == victim and isinstance(r, LeavesRequest))
    packed, offset = decode(UpdateChunk, chunk).values, request.start * job.leaf_values
    weight = float(job.effective_weight(victim))
    if job.aggregation.secure:
        roots = {org: job.share_root(1, org) for org in record.candidates}
        recovery = SeedRecovery(holding.secure_round(job, record), roots)
        for holder, request, chunk in received:
            for revealed in decode(Revealed, chunk).dealers if isinstance(request, RevealRequest) else ():
                recovery.add(holder, revealed)
        seeds = recovery.seeds()
        known = {org: seeds[org][victim] for org in seeds if victim in seeds[org]} | dict(seeds.get(victim, {}))
        known |= known_seeds
        values = Unmasker({victim: known}, 1 << 10).unmask(np.frombuffer(packed, "<i4"), offset) / weight
    else:
        values = unpack24(packed) * job.weight(victim) / weight
    truth = world.members[victim].learner.update(1)[offset : offset + len(values)]
    return np.mean(np.abs(values[: len(truth)] * 2.0 ** (record.exponent - 21) - truth) < 1e-4)


def pairwise_seeds(world, victim, orgs):
    """The seeds that these members share with the victim in round 1, derived with their own keys."""
    holdings = {org: holding.Holdings(org, world.members[org].engine.job_keys, None) for org in orgs}
    return {org: holdings[org].own_seeds(world.job, world.record(1), bytes(32))[victim] for org in orgs}


async def ask(world, server, peer, request):
    """The chunks with which `server` responds, or its refusal."""
    try:
        return [bytes(chunk) async for chunk in world.members[server].server.serve(peer, encode(ask_for(request)))]
    except BulkRefused as refusal:
        return str(refusal)


async def test_a_participant_recovers_part_of_an_update_in_a_plain_job(tmp_path):
    async with TrainingWorld(tmp_path, 4, rounds=1) as world:
        received = record_received(world, "m0")
        world.approve(ROWS)
        await world.finished()

        assert recovered_share(world, received, "m1") == 1


@pytest.mark.parametrize("is_dropped", [False, True])
async def test_the_same_procedure_fails_in_a_secure_job(tmp_path, is_dropped):
    async with secure_world(tmp_path) as world:
        received = record_received(world, "m0")
        world.delay = lambda org: 0.01
        world.approve(ROWS)
        await world.until(in_phase(Phase.REDUCING))
        own_seeds = pairwise_seeds(world, "m1", ["m0"])
        if is_dropped:
            # The victim stops after it has served its leaves and shares, but before it has received any.
            world.members["m1"].chunk_s = 1
            await asyncio.sleep(0.5)
            await world.members["m1"].stop()
        await world.finished()

        assert ("m1" not in world.record(1).candidates) is is_dropped
        assert recovered_share(world, received, "m1", own_seeds) < 0.01


async def test_the_procedure_succeeds_with_the_seeds_that_are_never_revealed(tmp_path):
    """This shows that only those seeds are lacking in the test above."""
    async with secure_world(tmp_path) as world:
        received = record_received(world, "m0")
        world.delay = lambda org: 0.01
        world.approve(ROWS)
        await world.until(in_phase(Phase.REDUCING))
        stolen = pairwise_seeds(world, "m1", ["m0", "m2", "m3"])
        await world.finished()

        assert recovered_share(world, received, "m1", stolen) == 1


async def test_shares_are_served_only_to_the_right_members_at_the_right_time(tmp_path):
    async with secure_world(tmp_path, 5, participants=("m0", "m1", "m2", "m3"), progress_deadline_ms=60_000) as world:
        deal, reveal = SharesRequest(world.id, 1), RevealRequest(world.id, 1)
        world.members["m3"].learner.gate.clear()
        world.approve(ROWS)
        await world.until(lambda job: in_phase(Phase.COMMITTING)(job) and len(job.current.commitments) == 3)

        assert "not being dealt now" in await ask(world, "m0", "m1", deal)
        assert "contributors are final" in await ask(world, "m0", "m1", reveal)

        await world.members["m3"].stop()
        world.members["m2"].chunk_s = 5
        await world.until(in_phase(Phase.REDUCING), 200)
        await asyncio.sleep(1)

        assert "contributors are final" in await ask(world, "m0", "m1", reveal)
        assert "only among the round's candidates" in await ask(world, "m0", "m3", deal)
        assert "not being dealt now" in await ask(world, "m0", "m1", replace(deal, training_round=2))
        rows = [decode(DealtShares, *await ask(world, "m0", org, deal)).shares.values for org in ("m1", "m1", "m2")]
        assert rows[0] == rows[1]
        assert not set(rows[0]) & set(rows[2])

        await world.until(in_phase(Phase.CLOSING))
        for request in (deal, reveal):
            assert "only the participants" in await ask(world, "m0", "m4", request)
        assert "contributors are final" in await ask(world, "m0", "m1", replace(reveal, training_round=2))
        # For each contributor, its self seed and its seed with m3; never a seed between two contributors.
        revealed = {one.dealer: one for one in decode(Revealed, *await ask(world, "m1", "m3", reveal)).dealers}
        assert list(revealed) == ["m0", "m1", "m2"]
        assert [cell.value for cell in revealed["m0"].shares.cells] == [rows[0][0], rows[0][3]]


async def test_shares_that_do_not_match_the_ledger_are_not_served(tmp_path):
    async with secure_world(tmp_path, progress_deadline_ms=60_000) as world:
        world.members["m2"].chunk_s = 5
        world.approve(ROWS)
        await world.until(in_phase(Phase.REDUCING))
        await asyncio.sleep(1)
        data = world.members["m0"].engine._running[world.id, 1].data
        keys = world.members["m0"].engine.job_keys

        data.dealing = holding.Holdings("m0", keys, None).deal(world.job, world.record(1), secret("another update"))

        assert "does not have the shares to which it committed" in await ask(
            world, "m0", "m1", SharesRequest(world.id, 1)
        )


def forge(world, forger, request_type):
    """Flip a bit in the forger's responses to this kind of request."""
    chunks = set()

    def on_served(server, peer, request, chunk):
        if server == forger and isinstance(request, request_type):
            chunks.add(bytes(chunk))

    world.on_served = on_served
    world.tamper = lambda sender, receiver, chunk: chunk[:-1] + bytes([chunk[-1] ^ 1]) if chunk in chunks else chunk


async def test_a_dealer_that_sends_forged_shares_is_dropped(tmp_path):
    async with secure_world(tmp_path) as world:
        forge(world, "m2", SharesRequest)
        world.approve(ROWS)
        await assert_weighted_mean(world)

        assert world.record(1).candidates == ("m0", "m1", "m3")


async def test_a_holder_that_reveals_forged_shares_is_ignored(tmp_path):
    async with secure_world(tmp_path) as world:
        forge(world, "m1", RevealRequest)
        world.delay = lambda org: 0.01
        world.blocked |= {("m0", "m2"), ("m0", "m3")}
        world.approve(ROWS)
        await assert_weighted_mean(world)

        assert world.record(1).candidates == tuple(world.orgs)


async def test_inconsistent_shares_fail_the_job_and_name_the_dealer(tmp_path):
    async with secure_world(tmp_path) as world:
        holdings = world.members["m2"].engine._secure._holdings

        def deal(job, record, seed):
            round_ = holding.secure_round(job, record)
            hashes, *rows = share_table(round_, holdings.own_seeds(job, record, seed), seed)
            return Dealing(round_, "m2", [hashes, *([secret(share) for share in row] for row in rows)])

        holdings.deal = deal
        world.approve(ROWS)
        await world.until_done()

        assert world.job.state is JobState.FAILED
        assert "m2 dealt inconsistent shares" in world.job.reason
        assert list(tmp_path.glob("*/models/*/round-1.*")) == []


async def test_a_wrong_pairwise_mask_fails_the_job(tmp_path):
    async with secure_world(tmp_path) as world:
        holdings = world.members["m2"].engine._secure._holdings
        honest = holdings.own_seeds
        holdings.own_seeds = lambda *arguments: {**honest(*arguments), "m0": bytes(32)}
        world.approve(ROWS)
        await world.until_done()

        assert world.job.state is JobState.FAILED
        assert "the unmasked sum is out of range" in world.job.reason
        assert list(tmp_path.glob("*/models/*/round-1.*")) == []
