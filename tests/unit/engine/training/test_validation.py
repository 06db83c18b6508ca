"""Which models a hand-built `validate` query may name. Each site decides that from the ledger."""

import hashlib
import json
from dataclasses import replace

import pytest

from node.analytics.spec.validation import Validate
from node.app.consent.entries.job_results import ended_results
from node.app.consent.entries.shown import Shown
from node.base.ml.ports import LearnerError, RowScores
from node.engine.training.validation import HeldOutScores, validated_job
from node.ledger.contracts.training import Leave, Phase
from tests.tools.job_consent import job_gate
from tests.tools.start_world import START, StartLearner, StartWorld

pytestmark = [pytest.mark.tier("ci"), pytest.mark.virtual_time]

RECIPE = {
    "label": "disease",
    "columns": [{"name": "age", "kind": "numeric", "range": [0, 100]}],
    "model": {"kind": "logistic"},
    "training": {"epochs": 1, "batch_rows": None, "optimiser": "sgd", "learning_rate": 0.1},
    "seed": 0,
    "held_out": True,
}


class ScoringLearner(StartLearner):
    async def held_out_scores(self, job, model, data, approved_rows):
        self.scored = job, model, data
        return RowScores(bytes(48), bytes(48))


def world_with(folder, **changes):
    world = StartWorld(folder, 3, recipe=json.dumps(RECIPE | changes).encode())
    world.members["m0"].learner = ScoringLearner("m0", 600)
    return world


def query_for(world, **changes):
    return Validate(**{"job": world.id.hex(), "task": "binary", "outcome": "disease = 1", **changes})


def check(world, sites=None, **changes):
    return validated_job(world.bench.state, query_for(world, **changes), sites or world.orgs)


async def train(world):
    world.approve()
    return await world.finished()


async def continue_from(world, file):
    start = {"sha256": hashlib.sha256(file).hexdigest(), "values": 600}
    world.stage("m0", file)
    world.id = world.call(
        "m0", *world.proposal(replace(world.terms, recipe=json.dumps(RECIPE | {"start": start}).encode()))
    )
    return await train(world)


async def test_a_jointly_trained_model_is_accepted_for_exactly_its_members(tmp_path):
    async with world_with(tmp_path) as world:
        await train(world)

        assert check(world).id == world.id
        for sites in (["m0", "m1"], [*world.orgs, "outsider"]):
            with pytest.raises(LearnerError, match="members that trained it: m0, m1, m2"):
                check(world, sites)


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"job": "0" * 64}, "no training job"),
        ({"task": "regression"}, "misstates"),
        ({"outcome": "death = 1"}, "misstates"),
        ({"cohort": "all rows"}, "misstates"),
    ],
)
async def test_a_query_that_misstates_the_job_is_rejected(tmp_path, changes, message):
    async with world_with(tmp_path) as world:
        await train(world)

        with pytest.raises(LearnerError, match=message):
            check(world, **changes)


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"held_out": False}, "held out no rows"),
        ({"model": {"kind": "program", "source": "pass"}}, "is a program"),
        ({"privacy": {"epsilon": 1.0, "rounds": 2}}, "differentially private"),
        ({"label": {"name": "stage", "kind": "categorical", "categories": ["a", "b", "c"]}}, "has 3 classes"),
        ({"label": {"name": "time", "kind": "survival", "event": "died"}}, "predicts survival"),
    ],
)
async def test_other_kinds_of_job_are_rejected(tmp_path, changes, message):
    async with world_with(tmp_path, **changes) as world:
        await train(world)

        with pytest.raises(LearnerError, match=message):
            check(world)


async def test_an_unfinished_job_is_rejected(tmp_path):
    async with world_with(tmp_path) as world:
        world.approve()
        await world.until(lambda job: job.training_round == 2)

        with pytest.raises(LearnerError, match="has not finished"):
            check(world)


async def test_chosen_weights_are_rejected_even_through_a_second_job(tmp_path):
    async with world_with(tmp_path) as world:
        model = await continue_from(world, START)
        with pytest.raises(LearnerError, match="weights that its proposer supplied"):
            check(world)

        await continue_from(world, model)
        with pytest.raises(LearnerError, match=r"continues job .* weights that its proposer supplied"):
            check(world)


async def test_a_job_that_continues_an_accepted_one_is_accepted(tmp_path):
    async with world_with(tmp_path) as world:
        await continue_from(world, await train(world))

        assert check(world).id == world.id


async def test_an_initial_model_that_stayed_the_best_is_rejected(tmp_path):
    async with world_with(tmp_path) as world:
        for member in world.members.values():
            member.learner.areas = (0.9, 0.5, 0.5)
        await train(world)

        with pytest.raises(LearnerError, match="initial one"):
            check(world)


async def test_a_model_that_a_site_did_not_train_is_rejected(tmp_path):
    async with world_with(tmp_path) as world:
        world.kill_at("m2", 1, Phase.COMMITTING)
        await train(world)

        with pytest.raises(LearnerError, match=r"members that trained it: m0, m1\."):
            check(world)
        assert check(world, ["m0", "m1"]).id == world.id


async def test_a_model_that_one_member_finished_alone_is_rejected(tmp_path):
    async with StartWorld(tmp_path, 4, rounds=3, recipe=json.dumps(RECIPE).encode()) as world:
        world.approve()
        await world.until(lambda job: job.training_round == 2)
        world.members["m1"].learner.error = world.members["m2"].learner.error = "out of memory"
        world.call("m3", "leave", Leave(world.id, "enough"))
        await world.until_done()

        with pytest.raises(LearnerError, match="one member alone"):
            check(world, ["m0", "m1", "m2"])


async def test_scores_come_from_the_jobs_own_data_while_its_permission_lasts(tmp_path):
    async with world_with(tmp_path) as world:
        model, member = await train(world), world.members["m0"]
        member.journal.update(
            lambda journal: ended_results(Shown("m0", world.bench.state, journal), has_missed_work=False)
        )
        gate = job_gate("m0", member.journal, member.state, None, member.egress)
        scores = HeldOutScores("m0", member.state, member.learner, member.rows, gate, lambda: member.engine.results)

        frame = await scores.frame(bytes(32), query_for(world), world.orgs)
        member.rows.refusal = "the grant has expired"

        assert (frame.rows, frame.excluded) == (6, 100)
        assert member.learner.scored == (world.id, model, member.folder / "data.csv")
        with pytest.raises(LearnerError, match="the grant has expired"):
            await scores.frame(bytes(32), query_for(world), world.orgs)
