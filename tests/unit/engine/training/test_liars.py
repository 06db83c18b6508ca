"""Members that lie, withhold or look at what is not theirs harm nobody but themselves."""

import asyncio
from dataclasses import replace

import pytest

from node.base.codec import DecodeError, decode, encode
from node.base.types import Digest
from node.core.averaging.sum.leaves import UpdateChunk
from node.engine.training.requests import LeavesRequest
from node.ledger.contracts.training import CommitFrom, JobState, Late, Phase, Prepared, Reduced
from tests.tools.training import TrainingWorld

pytestmark = [pytest.mark.tier("ci"), pytest.mark.virtual_time]


async def test_relayed_leaves_cannot_be_read_by_who_carries_them(tmp_path):
    async with TrainingWorld(tmp_path, 4, rounds=1, progress_deadline_ms=5_000) as world:
        m0, m1 = world.orgs[:2]
        world.blocked.add((m0, m1))
        carried = []

        def watch(sender, receiver, chunk):
            carried.append((sender, receiver, chunk))
            return chunk

        world.tamper = watch
        world.approve()
        await world.until(lambda job: job.phase is Phase.REDUCING)
        own = await world.members[m1].engine._running[world.id, 1].data.own()
        await world.finished()
        plain = {chunk for sender, _, chunk in carried if sender == m1}
        relayed = [chunk for sender, receiver, chunk in carried if receiver == m0 and sender != m1 and chunk in plain]
        # What a relay passes on came out of m1 sealed: the same bytes on both legs, and no chunk of an update.
        packed = own.chunk(*_range_of(world, m0))
        assert relayed
        assert packed not in relayed
        assert all(packed[100:140] not in chunk for chunk in relayed)


def _range_of(world, org):
    range_ = next(range_ for range_ in world.record(1).ranges if range_.reducer == org)
    return range_.start, range_.stop


async def test_a_reducer_that_reports_a_sum_that_nobody_can_have_stops_nobody(tmp_path):
    async with TrainingWorld(tmp_path, 4) as world:
        liar = world.orgs[2]

        def lie(job):
            if job.current.phase is Phase.REDUCING and job.current.ranges[2].root is None and job.training_round == 1:
                world.bench.call(liar, "reduced", Reduced(world.id, 1, 0, 2, Digest(b"no sum".ljust(32))))

        world.on_change = lie
        world.approve()
        await world.finished()
        # Its sum was made again of the same contributors, itself among them.
        assert world.record(1).candidates == tuple(world.orgs)
        assert [range_.reducer for range_ in world.record(1).ranges] == ["m0", "m1", "m3", "m3"]


async def test_a_contributor_that_sends_other_leaves_than_it_committed_to_is_dropped(tmp_path):
    async with TrainingWorld(tmp_path, 4, rounds=1) as world:
        liar = world.orgs[2]

        def tamper(sender, receiver, chunk):
            in_reducing = world.job.current.phase is Phase.REDUCING
            return chunk[:40] + bytes([chunk[40] ^ 1]) + chunk[41:] if sender == liar and in_reducing else chunk

        world.tamper = tamper
        world.approve()
        await world.finished()
        assert liar not in world.record(1).candidates


async def test_a_contributor_that_gives_one_reducer_nothing_does_not_have_it_dropped(tmp_path):
    async with TrainingWorld(tmp_path, 4, rounds=1, progress_deadline_ms=2_000) as world:
        liar, wronged = world.orgs[1], world.orgs[3]
        world.blocked.add((wronged, liar))

        def seal_nothing(sender, receiver, chunk):
            if sender != liar or world.job.current.phase is not Phase.REDUCING:
                return chunk
            try:
                decode(UpdateChunk, chunk)
            except DecodeError:
                return bytes(len(chunk))  # what others should carry to the one
            return chunk

        world.tamper = seal_nothing
        world.approve()
        await world.finished()
        assert world.record(1).candidates == tuple(world.orgs)
        # Who gave nothing does not get the other's range for it.
        assert [range_.reducer for range_ in world.record(1).ranges] == ["m0", "m1", "m2", "m0"]


async def test_a_quorum_that_lies_about_the_models_length_harms_the_job_alone(tmp_path):
    async with TrainingWorld(tmp_path, 4, rounds=1, length=300) as world:
        honest, *liars = world.orgs
        take = world.take

        def lie(org, method, payload):
            if org in liars and method == "prepared":
                payload = encode(replace(decode(Prepared, payload), length=5_000))
            if org in liars and method == "commit-from":
                # The honest one is left alone with a vector of its own length.
                method, payload = "late", encode(Late(world.id, 1, Phase.COMMITTING, 0, org))
            take(org, method, payload)

        world.take = lie
        world.approve()
        await world.until_done()

        assert world.job.state is JobState.FAILED
        assert not world.members[honest].task.done()
        assert "the model has 300 values" in world.members[honest].engine.status()["trouble"]


async def test_a_contributor_that_gives_one_leaf_at_a_time_holds_up_nobody(tmp_path):
    async with TrainingWorld(tmp_path, 4, rounds=1, length=262_144, progress_deadline_ms=4_000) as world:
        liar = world.members[world.orgs[2]].engine

        async def drip(asker, asked):
            own = await liar._running[world.id, 1].data.own()
            for leaf in range(asked.have, asked.stop):
                yield own.chunk(leaf, leaf + 1)
                await asyncio.sleep(0.1)

        (leaves,) = (served for served in liar.served() if served.request is LeavesRequest)
        server = world.members[world.orgs[2]].server
        server._served["LeavesRequest"] = replace(leaves, answer=drip)
        world.approve()
        async with asyncio.timeout(15):
            await world.finished()


async def test_no_result_leaves_a_member_before_the_contributors_are_final(tmp_path):
    phases = []
    async with TrainingWorld(tmp_path, 4, rounds=1) as world:
        world.kill_at(world.orgs[3], 1, Phase.REDUCING)

        def watch(sender, receiver, chunk):
            record = world.job.current
            if record.training_round == 1 and record.phase is Phase.REDUCING:
                phases.append(len(chunk))
            return chunk

        world.tamper = watch
        world.approve()
        await world.finished()
        # 5,000 values are 20 leaves, 5 per range: an update's chunk has 24 bits per value, a result's 32.
        assert phases
        assert all(size < 5 * 1024 for size in phases)


async def test_a_false_word_on_the_next_base_costs_the_others_nothing(tmp_path):
    async with TrainingWorld(tmp_path, 4, rounds=2) as world:
        liar = world.orgs[2]
        take = world.take

        def lie(org, method, payload):
            if org == liar and method == "commit-from" and world.job.phase is Phase.CLOSING:
                asked = decode(CommitFrom, payload)
                payload = encode(replace(asked, base=Digest(b"?" * 32)))
            take(org, method, payload)

        world.take = lie
        world.approve()
        await world.finished()

        # It was not counted, so its own daemon committed again.
        assert [world.record(number).candidates for number in (1, 2)] == [tuple(world.orgs)] * 2


async def test_who_restarts_after_an_early_commitment_goes_on_with_the_same_update(tmp_path):
    async with TrainingWorld(tmp_path, 4, rounds=2, progress_deadline_ms=5_000) as world:
        org = world.orgs[1]
        # Nobody else says a word until it is back, so the training round stays open.
        take, held = world.take, []
        stopped = asyncio.Event()

        def hold(by, method, payload):
            if world.job.phase is Phase.CLOSING and not stopped.is_set() and (by != org or world.job.early):
                held.append((by, method, payload))
                return
            take(by, method, payload)
            if world.job.early:
                stopped.set()

        world.take = hold
        world.approve()
        await stopped.wait()
        await world.members[org].stop()
        trainings = world.members[org].learner.trainings
        world.members[org].start()
        for call in held:
            take(*call)
        await world.finished()

        assert world.record(2).candidates == tuple(world.orgs)
        assert world.members[org].learner.trainings == trainings
