"""Narrow secure jobs against a participant that chooses the ranges, a forged ledger, and a member that loses files."""

import asyncio
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial

import numpy as np
import pytest

from node.app.admin.archive.contents import walk
from node.app.consent.exits.job_gate import COMMITMENTS_MAX, JobGate
from node.base.codec import decode, encode
from node.base.ports import BadChunk
from node.core.averaging.sum.masks import Keystream
from node.core.averaging.sum.shares import verify_dealt
from node.core.permits import EgressPolicy, Refusal
from node.edge.storage.sealed import FileSealer
from node.engine.training.models import LeaveError
from node.engine.training.records import read_record, record
from node.engine.training.secure.holding import secure_round
from node.engine.training.stored_steps import StepsFile, StepsHeader, StepsLostError
from node.ledger.contracts.training import JobState, Leave, Measure, Phase, TrainingRound
from node.ledger.contracts.training.measure_types import RoundFormat
from node.ledger.contracts.training.state_keys import format_key, round_key
from tests.tools.job_consent import MemoryJournal, permit_jobs
from tests.tools.large_models import as_large_model
from tests.tools.secure_world import in_phase
from tests.tools.variants import in_release, sample
from tests.unit.engine.training.test_forged_state import adopt, adopt_while_running
from tests.unit.engine.training.test_releases import gate_of
from tests.unit.engine.training.test_rotation import EIGHT, running

pytestmark = [pytest.mark.virtual_time, pytest.mark.tier("ci")]


@asynccontextmanager
async def stalled(folder, method, factors=(1e-2,), **terms):
    """A job in round 1 whose ledger never gets m3's `method`. `world.calls` has all that the members have submitted."""
    async with running(folder, factors, EIGHT, **{"progress_deadline_ms": 600_000} | terms) as world:
        world.calls, take = [], world.take

        def withholding(org, called, payload):
            world.calls.append((org, called, payload))
            if (org, called) != ("m3", method):
                take(org, called, payload)

        world.take = withholding
        await asyncio.sleep(2)
        assert in_phase(Phase.COMMITTING)(world.job)
        yield world


def submitted(world, method, org="m0"):
    return [payload for *call, payload in world.calls if call == [org, method]]


def peaks_of(world, org):
    return np.frombuffer(decode(Measure, submitted(world, "measure", org)[0]).masked, "<u8")


def forged(world, *, round_=None, **format_):
    """The ledger's state with other fields in the records of round 1."""
    state = dict(world.bench.state.values)
    for kind, key, changes in ((TrainingRound, round_key, round_ or {}), (RoundFormat, format_key, format_)):
        name = f"training/{key(world.id, 1)}".encode()
        state[name] = encode(replace(decode(kind, state[name]), **changes))
    return state


def update_of(world, org="m0"):
    job, store = world.job, world.members[org].engine._secure._services.store
    return store.update(job.id, 1, job.leaf_values, job.options.leaf_hash).encoded.update


def steps_of(world, org="m0"):
    return list(world.members[org].folder.glob("inputs/*steps*"))


def trouble(world, org="m0"):
    return world.members[org].engine.status()["trouble"]


async def test_no_seed_of_an_update_unmasks_a_measure(tmp_path):
    """Dropping a member reveals the others' seeds with it, and colluders can reconstruct all."""
    async with stalled(tmp_path, "commit-masked") as world:
        job, member = world.job, world.members["m0"]
        seeds = member.engine._secure._holdings.own_seeds(job, job.current, update_of(world).seed)
    masks = sum(Keystream(seeds[peer]).read(0, 16).view("<u8") for peer in world.orgs[1:])
    measures = [peaks_of(world, org) for org in world.orgs]

    assert sum(measures).max() < 2**30
    assert min(sum(measures[:3]).max(), measures[0].max(), (measures[0] - masks).max()) > 2**40


async def test_another_attempt_gets_the_same_measure_and_another_cohort_none(tmp_path):
    async with stalled(tmp_path, "measure") as world:
        await adopt(world, forged(world, round_={"cohort": tuple(world.orgs[:3])}, measures=()))
        assert len(submitted(world, "measure")) == 1

        await adopt(world, forged(world, round_={"attempt": 7}, measures=()))

    assert len(submitted(world, "measure")) > 1
    assert len(set(submitted(world, "measure"))) == 1
    assert world.members["m0"].learner.trainings == 1


@pytest.mark.parametrize("loss", sample(["deleted", "damaged", "restored"], "deleted", "restored"))
async def test_a_member_that_has_lost_its_measured_steps_sits_out(tmp_path, loss):
    async with stalled(tmp_path, "measure") as world:
        member = world.members["m0"]
        await member.stop()
        (path,) = steps_of(world)
        if loss == "damaged":
            path.write_bytes(path.read_bytes()[:-1])
        else:
            path.unlink()
        state = forged(world, measures=())
        if loss == "restored":
            # Only the ledger still knows of the measure.
            member.journal, state = MemoryJournal(), forged(world)
            permit_jobs("m0", member.journal, world.bench.state, [world.id])

        await adopt(world, state)

        assert "sits out round 1" in trouble(world)
        assert "that it has measured is missing" in trouble(world)
    assert len(submitted(world, "measure")) == member.learner.trainings == 1


@pytest.mark.parametrize("on_disk", [False, in_release(True)])
async def test_a_running_member_reads_its_steps_again_only_if_the_model_stays_on_disk(tmp_path, on_disk):
    with as_large_model(on_disk=on_disk):
        async with running(tmp_path, [1e-2], EIGHT) as world:
            world.members["m3"].learner.takes_s = 0.5
            await world.until(lambda job: job.current is not None and "m0" in job.awaiting_format(job.current))
            (path,) = steps_of(world)
            path.write_bytes(path.read_bytes()[:-1])

            await world.until(lambda job: job.current is not None and job.current.phase is not Phase.COMMITTING)

            assert ("m0" in world.job.current.candidates) != on_disk


async def test_the_journal_allows_one_measure_for_each_of_three_bases_and_none_in_a_private_job(tmp_path):
    async with stalled(tmp_path, "measure", [1e-2] * 2) as world:
        release = partial(gate_of(world).release_measure, world.job, 2)
        *bases, fourth = (bytes([at]) * 32 for at in range(COMMITMENTS_MAX + 1))

        for base in bases:
            await release(base, base)
            with pytest.raises(LeaveError, match=Refusal.SLOT_USED.value):
                await release(bases[0], b"other".ljust(32))
        await release(bases[0], bases[0])

        with pytest.raises(LeaveError, match=Refusal.SLOT_USED.value):
            await release(fourth, fourth)
        with pytest.raises(LeaveError, match="terms"):
            await gate_of(world).release_measure(replace(world.job, privacy_cost=5), 2, bases[0], bases[0])


async def test_any_other_format_has_other_seeds_and_shares(tmp_path):
    async with stalled(tmp_path, "commit-masked") as world:
        job, holdings = world.job, world.members["m0"].engine._secure._holdings
        levels = job.levels_in(1)
        others = [
            replace(job, formats=(RoundFormat(1, (), bytes([levels[0] + 1, *levels[1:]])),)),
            replace(job, formats=(RoundFormat(1, (), b""),)),
            replace(job, aggregation=replace(EIGHT, bits=12)),
        ]
        seeds, *other_seeds = (holdings.own_seeds(shown, job.current, bytes(32)) for shown in (job, *others))
        dealings = [holdings.deal(shown, job.current, bytes(32)) for shown in others]
    round_ = secure_round(job, job.current)

    for shown, own, dealing in zip(others, other_seeds, dealings, strict=True):
        assert set(own.values()).isdisjoint(seeds.values())
        coefficients = {
            one.derive(bytes(32), "coefficient", "m1", 1) for one in (round_, secure_round(shown, job.current))
        }
        assert len(coefficients) == 2
        with pytest.raises(BadChunk):
            verify_dealt(round_, "m0", "m1", dealing.root, dealing.shares_for("m1"))


@pytest.mark.parametrize("restarts", [True, False])
async def test_a_committed_update_is_never_encoded_in_another_format(tmp_path, restarts):
    async with stalled(tmp_path, "commit-masked") as world:
        member = world.members["m0"]
        (path,) = member.folder.glob("inputs/*-1.sealed")
        stored, state = path.read_bytes(), forged(world, round_={"commitments": (), "attempt": 9}, levels=b"")

        await (adopt(world, state) if restarts else adopt_while_running(member, state))

        assert "another format" in trouble(world)
        assert path.read_bytes() == stored
    assert len(set(submitted(world, "commit-masked"))) == member.learner.trainings == 1


async def test_nobody_reacts_to_a_tiny_range_until_the_sum_fails_its_checksum(tmp_path):
    """The last to measure sees the others' total, and cancels it."""
    sizes = {"m0": 0, "m1": 1e-6, "m2": 1.0, "m3": 1e-2}
    async with running(tmp_path, [1], EIGHT, progress_deadline_ms=600_000) as world:
        for org, member in world.members.items():
            member.learner.factors = [sizes[org]]
        take, measures = world.take, {}

        def choosing(org, method, payload):
            if method != "measure":
                take(org, method, payload)
                return
            measures[org] = decode(Measure, payload)
            if len(measures) == 4:
                honest = sum(np.frombuffer(measures[org].masked, "<u8") for org in world.orgs[:3])
                measures["m3"] = replace(measures["m3"], masked=(-honest).tobytes())
                for member, call in measures.items():
                    take(member, method, encode(call))

        world.take = choosing
        await world.until(in_phase(Phase.REDUCING))
        lengths = {len(update_of(world, org).packed) for org in world.orgs[:3]}
        await world.until_done()

    assert (set(world.job.levels_in(1)), world.record(1).candidates) == ({1}, tuple(world.orgs[:3]))
    assert len(lengths) == 1
    assert world.job.state is JobState.FAILED
    assert "fails its checksum" in world.job.reason


async def test_a_member_does_not_encode_with_levels_for_another_model(tmp_path):
    async with stalled(tmp_path, "measure") as world:
        await adopt(world, forged(world, levels=b"\x50" * 3))

    assert any("has 3 levels for this round" in line for line in world.members["m0"].log)
    assert not submitted(world, "commit-masked")


@pytest.mark.parametrize("cause", ["hold", "permit", "norm_max"])
async def test_stored_steps_are_not_measured_once_they_may_not_be_sent(tmp_path, monkeypatch, cause):
    async with stalled(tmp_path, "measure") as world:
        member = world.members["m0"]
        if cause == "hold":
            monkeypatch.setattr(JobGate, "why_held", lambda gate, _job: "held" if gate.gate.org == "m0" else None)
        elif cause == "permit":
            member.rows.refusal = "the grant has ended"
        else:
            member.egress = EgressPolicy(norm_max=1e-3)

        await adopt(world, forged(world, measures=()))

    assert len(submitted(world, "measure")) == 1


async def test_a_backup_has_what_a_member_needs_to_go_on_after_its_measure(tmp_path):
    async with stalled(tmp_path, "measure") as world:
        (steps,) = steps_of(world)

        archived = [path.name for path, _ in walk(world.members["m0"].folder)]

    assert f"{world.id.hex()}.key" in archived
    assert steps.name in archived


async def test_no_steps_remain_after_a_member_has_left(tmp_path):
    async with stalled(tmp_path, "measure") as world:
        assert steps_of(world, "m3")

        world.take("m3", "leave", encode(Leave(world.id, "")))
        for org in world.orgs[:3]:
            world.members[org].alive = False
        await asyncio.sleep(10)

        assert world.job.active
        assert not steps_of(world, "m3")


@pytest.mark.parametrize("returns_at", [in_release(2), 3])
async def test_no_steps_remain_after_a_dropout(tmp_path, returns_at):
    async with running(tmp_path, [1e-2] * 4, EIGHT) as world:
        member = world.members["m0"]
        world.members["m3"].learner.takes_s = 0.5
        await world.until(lambda job: job.current is not None and "m0" in job.awaiting_format(job.current))
        await member.stop()
        (path,) = steps_of(world)
        await world.until(lambda job: job.training_round == returns_at)

        member.start()
        await world.until(lambda job: job.training_round == 4)

        assert not path.exists()
        assert world.job.active


async def test_swapped_pieces_and_another_key_do_not_open_the_steps(tmp_path):
    file = StepsFile(tmp_path / "steps", FileSealer(bytes(32)))
    header = StepsHeader(bytes(32), 8, 2, "0x0p+0")
    file.write(header, np.arange(8, dtype=np.int32).reshape(2, 4))
    assert np.concatenate(list(file.pieces(header))).tolist() == list(range(8))
    with file.path.open("rb") as stored:
        first, second, third = (b"".join(record(read_record(stored))) for _ in range(3))

    with pytest.raises(StepsLostError):
        replace(file, sealer=FileSealer(b"\1" * 32)).header()
    file.path.write_bytes(first + third + second)
    with pytest.raises(StepsLostError):
        next(file.pieces(header))
