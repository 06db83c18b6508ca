"""Secure jobs on real engines: results, dropouts, restarts, and the job key."""

import asyncio

import numpy as np
import pytest

from node.base.codec import encode
from node.base.ml.ports import LearnerError
from node.base.ports import BulkRefused
from node.base.types import Digest
from node.edge.storage.sealed import FileSealer
from node.edge.telemetry import SystemEntropy
from node.engine.training.requests import ResultRequest
from node.engine.training.secure import JobKeyStore
from node.engine.training.secure.pieces import RevealRequest
from node.ledger.contracts.training import Approve, ApproveSecure, Phase, Withdraw
from tests.tools.secure_world import ROWS, assert_weighted_mean, in_phase, secure_world

pytestmark = [pytest.mark.tier("ci"), pytest.mark.virtual_time]


def withhold(world, request_type):
    """Refuse this kind of request, until the returned list is cleared."""
    kinds = [request_type]

    def on_served(server, peer, request, chunk):
        if type(request) in kinds:
            raise BulkRefused("withheld")

    world.on_served = on_served
    return kinds


@pytest.mark.parametrize(("count", "length"), [(4, 5_000), (3, 7)])
async def test_the_model_is_the_weighted_mean_and_no_secrets_remain(tmp_path, count, length):
    async with secure_world(tmp_path, count, rounds=2, length=length) as world:
        world.approve(ROWS)
        await assert_weighted_mean(world)
        await asyncio.sleep(1)

        assert [world.record(number).candidates for number in (1, 2)] == [tuple(world.orgs)] * 2
        assert {path.suffix for path in tmp_path.glob("*/inputs/*")} == set()


@pytest.mark.parametrize(
    ("phase", "contributes"), [(Phase.COMMITTING, False), (Phase.REDUCING, False), (Phase.CLOSING, True)]
)
async def test_a_member_may_drop_out_in_any_phase(tmp_path, phase, contributes):
    async with secure_world(tmp_path, rounds=2) as world:
        world.kill_at("m2", 1, phase)
        world.approve(ROWS)
        await assert_weighted_mean(world)

        assert ("m2" in world.record(1).candidates) is contributes
        assert world.record(2).candidates == ("m0", "m1", "m3")


@pytest.mark.parametrize("phase", [Phase.COMMITTING, Phase.REDUCING, Phase.CLOSING])
async def test_all_members_may_restart_in_any_phase_without_training_again(tmp_path, phase):
    async with secure_world(tmp_path) as world:
        world.delay = lambda org: 0.01
        world.approve(ROWS)
        await world.until(in_phase(phase))
        for member in world.members.values():
            await member.stop()
        for member in world.members.values():
            member.start()
        await assert_weighted_mean(world)

        assert world.record(1).candidates == tuple(world.orgs)
        assert [member.learner.trainings for member in world.members.values()] == [1] * 4


async def test_a_round_survives_the_loss_of_a_contributor_and_a_restart_of_all_others(tmp_path):
    async with secure_world(tmp_path) as world:
        withheld = withhold(world, ResultRequest)
        world.approve(ROWS)
        await world.until(in_phase(Phase.CLOSING))
        for member in world.members.values():
            await member.stop()
        withheld.clear()
        for org in ("m0", "m1", "m3"):
            world.members[org].start()
        await assert_weighted_mean(world)

        assert world.record(1).candidates == tuple(world.orgs)


async def test_with_too_few_shares_the_round_waits_and_says_so(tmp_path):
    async with secure_world(tmp_path) as world:
        withheld = withhold(world, RevealRequest)
        world.approve(ROWS)
        await world.until(in_phase(Phase.CLOSING))
        await asyncio.sleep(10)

        assert in_phase(Phase.CLOSING)(world.job)
        assert world.members["m0"].engine.status()["notes"] == [
            "Round 1 cannot be unmasked until more contributors reveal their shares. Waiting for: m1, m2, m3."
        ]
        withheld.clear()
        await assert_weighted_mean(world)
        assert world.members["m0"].engine.status()["notes"] == []


async def test_a_member_without_its_key_says_what_to_do_and_rejoins_once_it_is_restored(tmp_path):
    async with secure_world(tmp_path, rounds=4) as world:
        loser = world.members["m1"]
        for member in world.members.values():
            member.learner.takes_s = 20
        world.approve(ROWS)
        (path,) = loser.folder.glob("inputs/*.key")
        backup = path.rename(tmp_path / "backup")
        await world.until(in_phase(Phase.COMMITTING, 2), 100)

        assert loser.learner.trainings == 0
        error = loser.engine.status()["trouble"]
        assert f"Restore {path} from a backup, or leave the job: lepton job leave {world.id.hex()[:16]}" in error
        backup.rename(path)
        await world.until(lambda job: not job.active, 200)
        await assert_weighted_mean(world)
        assert ["m1" in world.record(number).candidates for number in (1, 4)] == [False, True]


async def test_the_key_of_a_job_that_was_withdrawn_while_the_member_was_down_is_deleted(tmp_path):
    async with secure_world(tmp_path) as world:
        member, unknown = world.members["m1"], Digest(bytes(32))
        member.engine.job_keys.create(unknown)
        approval = ApproveSecure(Approve(world.id, unknown, 1), member.engine.job_keys.create(world.id))
        world.take("m1", "approve-secure", encode(approval))
        await asyncio.sleep(1)
        assert len(member.engine.job_keys.jobs()) == 2
        await member.stop()
        world.take("m0", "withdraw", encode(Withdraw(world.id)))
        member.start()
        await asyncio.sleep(1)

        assert member.engine.job_keys.jobs() == [unknown]


async def test_the_key_is_encrypted_and_survives_a_rotation_but_not_damage(tmp_path):
    job, old, new = Digest(bytes(32)), b"old".ljust(32), b"new".ljust(32)
    public = JobKeyStore(tmp_path, FileSealer(old), SystemEntropy()).create(job)
    keys = JobKeyStore(tmp_path, FileSealer(new, old), SystemEntropy())
    (path,) = tmp_path.iterdir()

    assert keys.create(job) == public
    assert keys.private_key(job, public) not in path.read_bytes()
    path.write_bytes(path.read_bytes()[:-1])
    with pytest.raises(LearnerError, match="missing or damaged"):
        keys.private_key(job, public)
    assert keys.create(job) != public
    with pytest.raises(LearnerError, match="missing or damaged"):
        keys.private_key(job, public)


async def test_training_warnings_appear_only_in_the_members_own_status(tmp_path):
    async with secure_world(tmp_path) as world:
        world.members["m0"].learner.warnings = ("2 of 9 rows failed",)
        world.approve(ROWS)
        await world.finished()

        notes = {org: member.engine.status()["notes"] for org, member in world.members.items()}
        assert notes.pop("m0") == ["Round 1: 2 of 9 rows failed"]
        assert not any(notes.values())


async def test_clipping_is_reported_only_in_the_members_own_status(tmp_path):
    async with secure_world(tmp_path, max_update=0.25) as world:
        world.approve(ROWS)
        await world.finished()
        member = world.members["m0"]
        clipped = np.count_nonzero(np.abs(member.learner.update(1)) > 0.25)

        (note,) = member.engine.status()["notes"]
        assert note.startswith("Round 1: WARNING: changes of up to 0.5 are clipped to max_update = 0.25")
        assert f"weights ({clipped:,} of 5,000)" in note
        assert {commitment.clipped for commitment in world.record(1).commitments} == {0}
