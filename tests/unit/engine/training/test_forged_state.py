"""Masked and chained jobs at a member that has adopted a snapshot which a quorum forged."""

import asyncio
import json
from dataclasses import replace

import pytest

from node.app.consent.exits.job_gate import TERMS_CHANGED
from node.base.codec import decode, encode
from node.base.crypto import exchange_public_key
from node.base.ports import Writes
from node.core.averaging import LedgerView
from node.core.averaging.round_plan import RoundPlan
from node.core.permits.slots import PinSlot
from node.engine.training.sums_log import delete_sums_logs
from node.ledger.contracts.training import JobState, Leave, Phase, TrainingRound
from node.ledger.contracts.training.options import NamedTerms, named_terms
from node.ledger.contracts.training.state_keys import job_key, named_terms_key, round_key
from node.ledger.contracts.training.types import Job
from node.ledger.memory import MemoryState
from tests.tools.job_consent import MemoryJournal
from tests.tools.secure_world import ROWS, assert_weighted_mean, in_phase, secure_world
from tests.tools.training import TrainingWorld
from tests.tools.tree_jobs import HEADER, InlineLearner, tree_rows
from tests.unit.engine.training.test_chained import assert_centralized, chained, contributions, failure, reaching

pytestmark = [pytest.mark.tier("ci"), pytest.mark.virtual_time]


def replaced(world, old, new):
    state = world.bench.state.values
    assert any(old in value for value in state.values())
    return {key: value.replace(old, new) for key, value in state.items()}


def pin(world):
    return world.members["m0"].journal.read().release(PinSlot(world.id).key).digest


def other_key(world):
    return replaced(world, world.job.key_of("m1"), exchange_public_key(b"e" * 32))


def other_participants(world):
    return replaced(world, encode(world.job.terms), encode(replace(world.job.terms, participants=("m0", "m1"))))


def other_weights(world):
    weights = world.job.weights
    return replaced(world, b"".join(map(encode, weights)), b"".join(map(encode, (weights[0], 1, 1, 1))))


def no_masks(world):
    options = replace(world.job.options, aggregation=replace(world.job.aggregation, secure=False))
    return world.bench.state.values | {
        f"training/{named_terms_key(world.id)}".encode(): encode(NamedTerms(named_terms(options)))
    }


async def adopt(world, state):
    """Restart m0 with this state and no further blocks, and give it time to act."""
    member = world.members["m0"]
    await member.stop()
    member.state, member.follow = MemoryState(), lambda: None
    member.state.apply(Writes(tuple(sorted(state.items())), ()))
    member.start()
    await asyncio.sleep(10)


async def before_second_update(world):
    """Return when m0 has masked its first update, and has none for the open round 2."""
    learner = world.members["m0"].learner
    learner.takes_s = 1
    world.approve(ROWS)
    await world.until(in_phase(Phase.COMMITTING, 2))
    learner.takes_s = 0
    assert not list(world.members["m0"].folder.glob("inputs/*-2.sealed"))


@pytest.mark.parametrize("forged", [other_key, other_participants, other_weights, no_masks])
async def test_a_member_makes_no_update_under_other_terms(tmp_path, forged):
    async with secure_world(tmp_path, rounds=3) as world:
        await before_second_update(world)

        await adopt(world, forged(world))

        assert world.members["m0"].engine.status()["trouble"] == TERMS_CHANGED
        assert not list(tmp_path.glob("m0/inputs/*-2.sealed"))


async def test_an_ended_job_cannot_be_revived_without_masks(tmp_path):
    async with secure_world(tmp_path, rounds=3) as world:
        await before_second_update(world)
        state = no_masks(world)
        for org in ("m3", "m2"):
            world.take(org, "leave", encode(Leave(world.id, "")))
        await asyncio.sleep(10)
        assert world.members["m0"].engine.job_keys.jobs() == []

        await adopt(world, state)

        assert world.members["m0"].engine.status()["trouble"] == TERMS_CHANGED


async def test_a_job_that_is_shown_as_an_ended_query_keeps_its_pin(tmp_path):
    async with secure_world(tmp_path, rounds=3) as world:
        await before_second_update(world)
        member, plain, state = world.members["m0"], no_masks(world), dict(world.bench.state.values)
        content, key = pin(world), f"training/{job_key(world.id)}".encode()
        state[key] = encode(replace(decode(Job, state[key]), state=JobState.FAILED))
        options = replace(world.job.options, study=b"s" * 32)
        state[f"training/{named_terms_key(world.id)}".encode()] = encode(NamedTerms(named_terms(options)))
        await adopt(world, state)
        assert (member.engine.job_keys.jobs(), pin(world)) == ([], content)

        await adopt(world, plain)

        assert member.engine.status()["trouble"] == TERMS_CHANGED
        assert not list(tmp_path.glob("m0/inputs/*-2.sealed"))


@pytest.mark.parametrize("case", ["authentic", "approval-hidden", "key-deleted-by-0.4.0"])
async def test_a_job_that_ended_before_the_first_input_cannot_be_revived_without_masks(tmp_path, case):
    async with secure_world(tmp_path) as world:
        member = world.members["m0"]
        await member.stop()
        unapproved = dict(world.bench.state.values)
        world.approve(ROWS)
        plain = no_masks(world)
        for org in ("m3", "m2"):
            world.take(org, "leave", encode(Leave(world.id, "")))
        assert world.job.state is JobState.FAILED
        ended = dict(world.bench.state.values)
        if case == "approval-hidden":
            key = f"training/{job_key(world.id)}".encode()
            ended = unapproved | {key: encode(replace(decode(Job, unapproved[key]), state=JobState.WITHDRAWN))}
        elif case == "key-deleted-by-0.4.0":
            (member.folder / "inputs" / f"{world.id.hex()}.key").unlink()
        await adopt(world, ended)
        assert member.engine.job_keys.jobs() == []

        await adopt(world, plain)

        assert member.engine.status()["trouble"] == TERMS_CHANGED
        assert not list(tmp_path.glob("m0/inputs/*.sealed"))


async def test_a_job_that_was_approved_with_a_key_cannot_start_without_masks(tmp_path):
    async with secure_world(tmp_path) as world:
        await world.members["m0"].stop()
        world.approve(ROWS)

        await adopt(world, no_masks(world))

        assert world.members["m0"].engine.status()["trouble"] == TERMS_CHANGED


async def test_a_job_goes_on_without_a_pin_and_after_a_vote_and_a_departure(tmp_path):
    """An earlier release made no pin, and a backup may predate it."""
    async with secure_world(tmp_path, rounds=4, protocol=3) as world:
        await before_second_update(world)
        await world.members["m0"].stop()
        content, journal = pin(world), world.members["m0"].journal
        world.members["m0"].journal = MemoryJournal()
        world.members["m0"].journal.append(*journal.read().permits())
        world.upgrade()
        world.take("m3", "leave", encode(Leave(world.id, "")))
        world.members["m0"].start()

        await assert_weighted_mean(world)
        assert (world.record(4).candidates, pin(world)) == (("m0", "m1", "m2"), content)


@pytest.mark.parametrize("forged", [other_key, other_participants, no_masks])
async def test_a_member_sends_no_chained_sum_under_other_terms(tmp_path, forged):
    async with chained(tmp_path, 3) as world:
        await reaching(world, 10)

        await adopt(world, forged(world))

        assert (world.job.reason, contributions(world, "m0")) == ("m0 left: received-corrupt-data", 10)


async def test_a_chained_job_has_no_sum_outside_the_log(tmp_path):
    async with chained(tmp_path, 3) as world:
        await reaching(world, 10)
        state, key = world.bench.state.values, f"training/{round_key(world.id, 1)}".encode()
        record = replace(decode(TrainingRound, state[key]), phase=Phase.COMMITTING, candidates=())

        await adopt(world, state | {key: encode(record)})

        assert (world.job.reason, contributions(world, "m0")) == ("m0 left: received-corrupt-data", 10)


@pytest.mark.parametrize("phase", [Phase.CLOSING, Phase.CLOSED])
async def test_a_chained_job_fetches_no_sum_for_a_forged_closing_phase(tmp_path, phase):
    async with chained(tmp_path, 3) as world:
        await reaching(world, 10)
        view = LedgerView(world.job, replace(world.record(1), phase=phase))

        assert RoundPlan("m0").required(view) == ([], [])


@pytest.mark.parametrize(("sums", "is_restored"), [(35, False), (10, True)])
async def test_a_return_to_round_0_creates_no_new_log(tmp_path, sums, is_restored):
    async with chained(tmp_path, 2) as world:
        await reaching(world, sums)
        member, first = world.members["m0"], dict(world.blocks[0].state)
        await member.stop()
        if is_restored:
            delete_sums_logs(member.folder / "inputs")
        await adopt(world, first)
        assert list(member.folder.glob("inputs/*-0.sealed")), "it has made its statistics again"
        second = dict(first)
        for block in world.blocks:
            second |= block.state
            if f"training/{round_key(world.id, 1)}".encode() in second:
                break

        await adopt(world, {key: value for key, value in second.items() if value is not None})

        assert (await failure(world), contributions(world, "m0")) == ("m0 left: input-lost", sums)


async def test_the_first_log_survives_a_restart_before_the_job_starts(tmp_path):
    async with chained(tmp_path, 2) as world:
        member = world.members["m0"]
        log = member.engine.sums_log(world.id, 1)
        log.create()
        world._tell()
        await asyncio.sleep(1)
        await member.stop()
        member.start()
        await asyncio.sleep(10)

        assert log.read() == b""
        world.approve()
        await assert_centralized(world)


def overwrite(state, values):
    state.apply(Writes(tuple((key, values.get(key)) for key in sorted(state.values.keys() | values.keys())), ()))


async def adopt_while_running(member, values):
    overwrite(member.state, values)
    member.engine.on_block(10**6, None)
    member.server.changed()
    await asyncio.sleep(10)


def recipe_with(batch_rows):
    training = {"epochs": 1, "batch_rows": batch_rows, "optimiser": "sgd", "learning_rate": 0.1}
    recipe = {"label": "late", "columns": [{"kind": "numeric", "name": "x"}], "model": {"kind": "logistic"}}
    return json.dumps(recipe | {"training": training, "seed": 0}).encode()


async def test_no_model_is_prepared_under_another_recipe(tmp_path):
    world = TrainingWorld(tmp_path, 3, minimum=3, recipe=recipe_with(32), progress_deadline_ms=600_000)
    for seed, member in enumerate(world.members.values()):
        member.learner = InlineLearner(member.org)
        member.folder.mkdir(parents=True)
        (member.folder / "data.csv").write_text(HEADER + tree_rows(seed))
    victim, calls = world.members["m0"], []

    def freeze(job):
        if job.phase is Phase.PREPARING:
            victim.follow, world.take = lambda: None, lambda *call: calls.append(call)

    async with world:
        world.on_change = freeze
        world.approve()
        await world.until(lambda job: job.phase is Phase.PREPARING)
        await asyncio.sleep(1)
        terms = world.job.terms
        await adopt_while_running(victim, replaced(world, encode(terms), encode(replace(terms, recipe=recipe_with(8)))))

        assert any(TERMS_CHANGED in line for line in victim.log)
        assert ("m0", "prepared") not in [(org, method) for org, method, _ in calls]
        assert victim.engine.results.path_of(world.id, 0) is None
        assert not list(tmp_path.glob("m0/inputs/*-1.sealed"))


async def test_a_cached_initial_state_is_not_the_base_of_a_later_round(tmp_path):
    """Round 2 has an empty log, so the member would answer the first sums again, for other splits."""
    async with chained(tmp_path, 3) as world:
        world.approve()
        first = dict(world.bench.state.values)

        def cut_links(job):
            if job.training_round == 2:
                world.blocked = {(one, other) for one in world.orgs for other in world.orgs}

        def skip_round_1(job):
            if job.training_round == 1:
                values, key = dict(world.bench.state.values), f"training/{job_key(world.id)}".encode()
                values[key] = encode(replace(decode(Job, values[key]), training_round=2))
                closed = replace(job.current, phase=Phase.CLOSED, model=job.current.base)
                for record in (closed, replace(job.current, training_round=2)):
                    values[f"training/{round_key(world.id, record.training_round)}".encode()] = encode(record)
                overwrite(world.bench.state, values)

        world.on_change = cut_links
        await world.until(lambda job: job.training_round == 2, 100)
        await asyncio.sleep(1)
        sums = contributions(world, "m0")
        world.on_change, world.blocked = skip_round_1, set()
        overwrite(world.bench.state, first)
        world._tell()

        assert (await failure(world)).endswith("left: input-lost")
        assert contributions(world, "m0") == sums


@pytest.mark.parametrize("is_forged", [False, True])
@pytest.mark.parametrize(("phase", "number"), [(Phase.PREPARING, 0), (Phase.CLOSING, 1)])
async def test_a_member_stores_no_model_under_other_terms(tmp_path, phase, number, is_forged):
    async with TrainingWorld(tmp_path, 1, minimum=1) as world:
        member, states = world.members["m0"], []

        def hold(job):
            if in_phase(phase, number)(job) and not states:
                member.follow = lambda: None
                terms = replace(job.terms, purpose="x" * len(job.terms.purpose)) if is_forged else job.terms
                states.append(replaced(world, encode(job.terms), encode(terms)))

        world.on_change = hold
        world.approve()
        await world.until(lambda _job: states)

        await adopt(world, states[0])

        assert (member.engine.results.path_of(world.id, number) is None) == is_forged
