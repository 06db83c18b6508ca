"""A start file reaches the job that its proposer supplied it for, however late, and no other job."""

import asyncio
import os

import pytest

from node.base.codec import encode
from node.base.ports import BulkRefused
from node.base.types import Digest
from node.core.permits import Kind, Name, Stop
from node.engine.exchange.requests import ask_for
from node.engine.training.files import file_digest
from node.engine.training.requests import ModelRequest
from node.ledger.contracts.training import Approve, Commit, JobState, Prepared, Refuse, Withdraw
from tests.tools.start_world import START, StartWorld

pytestmark = [pytest.mark.tier("ci"), pytest.mark.virtual_time]


async def fetch(world, asker, server, job, file=START):
    request = encode(ask_for(ModelRequest(job, 0, file_digest(file))))
    return b"".join([bytes(chunk) async for chunk in world.members[server].server.serve(asker, request)])


async def approve(world, *orgs):
    for org in orgs:
        world.call(org, "approve", Approve(world.id, Digest(bytes(32)), 100))
    await asyncio.sleep(1)


def stored(world, org):
    return [path.read_bytes() for path in (world.members[org].folder / "models" / "starts").glob("*")]


async def test_the_file_is_fetched_at_approval_so_the_proposer_may_be_offline_later(tmp_path):
    async with StartWorld(tmp_path) as world:
        world.stage("m0")
        world.propose("m0", participants=("m1", "m2", "m3"))
        await asyncio.sleep(1)
        assert [stored(world, org) for org in world.orgs] == [[START], [], [], []]

        await approve(world, "m1")
        await world.members["m0"].stop()
        await approve(world, "m2", "m3")

        await world.finished()
        assert [world.members[org].learner.starts for org in ("m1", "m2", "m3")] == [[START]] * 3
        assert [stored(world, org) for org in ("m1", "m2", "m3")] == [[]] * 3


@pytest.mark.tier("release")
async def test_a_job_waits_for_an_offline_proposer_without_blocks_and_says_why(tmp_path):
    async with StartWorld(tmp_path) as world:
        world.stage("m0")
        world.propose("m0", participants=("m1", "m2", "m3"))
        await world.members["m0"].stop()
        await approve(world, "m1", "m2", "m3")
        blocks = len(world.blocks)
        assert "waiting for its initial model from m0" in world.members["m1"].engine.status()["notes"][0]

        await asyncio.sleep(120)

        assert (world.job.state, len(world.blocks)) == (JobState.PREPARING, blocks)
        world.members["m0"].start()
        await world.until(lambda job: job.state is JobState.DONE)
        assert world.members["m1"].engine.status()["notes"] == []


@pytest.mark.parametrize("approves", [False, True])
async def test_naming_the_digest_in_another_job_does_not_get_the_file(tmp_path, approves):
    async with StartWorld(tmp_path) as world:
        world.stage("m0")
        first = world.propose("m0", participants=("m0", "m1", "m2"))
        await approve(world, "m0", "m1")
        assert await fetch(world, "m1", "m0", first) == await fetch(world, "m0", "m1", first) == START

        theft = world.propose("m3")
        await approve(world, "m3", *(("m0", "m1") if approves else ()))

        for server in ("m0", "m1"):
            with pytest.raises(BulkRefused):
                await fetch(world, "m3", server, theft)


@pytest.mark.parametrize(("proposer", "is_used"), [("m0", True), ("m3", False)])
async def test_a_members_own_copy_of_a_result_is_used_only_if_the_proposer_has_it_too(tmp_path, proposer, is_used):
    async with StartWorld(tmp_path) as world:
        world.propose("m0", start=None, participants=("m0", "m1"))
        await approve(world, "m0", "m1")
        await world.until_done()
        result = world.members["m1"].engine.results.result_path(world.job).read_bytes()
        await world.members["m0"].stop()

        world.propose(proposer, start=result)
        await approve(world, "m1")

        assert stored(world, "m1") == ([result] if is_used else [])


async def test_a_result_is_not_copied_once_its_permit_is_stopped(tmp_path):
    async with StartWorld(tmp_path) as world:
        world.propose("m0", start=None, participants=("m0", "m1"))
        await approve(world, "m0", "m1")
        await world.until_done()
        result = world.members["m1"].engine.results.result_path(world.job).read_bytes()
        await world.members["m0"].stop()
        world.members["m1"].journal.append(Stop(Name.of(Kind.JOB, world.id)))

        world.propose("m0", start=result)
        await approve(world, "m1")

        assert stored(world, "m1") == []


@pytest.mark.parametrize("method", ["withdraw", "refuse"])
@pytest.mark.parametrize("is_offline", [False, True])
async def test_the_file_is_deleted_if_the_job_never_starts(tmp_path, method, is_offline):
    async with StartWorld(tmp_path) as world:
        world.stage("m0")
        world.propose("m0")
        await approve(world, "m1")
        assert stored(world, "m0") == stored(world, "m1") == [START]
        if is_offline:
            await world.members["m1"].stop()

        world.call("m0", method, Withdraw(world.id) if method == "withdraw" else Refuse(world.id, ""))
        if is_offline:
            world.members["m1"].start()
        await asyncio.sleep(1)

        assert stored(world, "m0") == stored(world, "m1") == []


async def test_two_proposals_share_one_staged_file(tmp_path):
    async with StartWorld(tmp_path) as world:
        world.stage("m0")
        first, second = world.propose("m0"), world.propose("m0")
        await approve(world, "m1")

        world.call("m0", "withdraw", Withdraw(first))
        await asyncio.sleep(1)

        assert await fetch(world, "m1", "m0", second) == START


async def test_files_of_earlier_releases_move_only_to_this_members_own_jobs(tmp_path):
    async with StartWorld(tmp_path) as world:
        member, trained = world.members["m0"], b"the result of a job that m3 had no part in"
        await member.stop()
        own = world.propose("m0")
        theft = world.propose("m3", start=trained)
        await approve(world, "m0", "m3")
        world.call("m1", "approve", Approve(own, Digest(bytes(32)), 100))
        for file in (START, trained):
            os.utime(world.stage("m0", file), (0, 0))

        member.start()
        await asyncio.sleep(1)

        assert await fetch(world, "m1", "m0", own) == START
        with pytest.raises(BulkRefused):
            await fetch(world, "m3", "m0", theft, trained)
        assert stored(world, "m0") == [START]


async def test_a_job_cannot_start_from_another_jobs_model_in_memory(tmp_path):
    async with StartWorld(tmp_path) as world:
        others, member = ("m1", "m2", "m3"), world.members["m0"]
        for org in others:
            await world.members[org].stop()
        world.propose("m0", start=None, participants=("m0",), rounds=1)
        world.call("m0", "approve", Approve(world.id, Digest(bytes(32)), 100))
        await world.until_done()
        secret = world.job

        world.propose("m1", start=None)
        await approve(world, *world.orgs)
        for org in others:
            world.call(org, "commit", Commit(world.id, 0, Digest(bytes(32)), 0, 0))
        for org in others:
            world.call(org, "prepared", Prepared(world.id, 0, secret.preparation, secret.model, secret.length))
        await asyncio.sleep(10)

        assert (world.job.training_round, world.job.model) == (1, secret.model)
        assert member.learner.trainings == 1
