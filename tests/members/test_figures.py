"""Members judge a job's models by rows that they held out, and its result is the best one."""

import json
import random

import pytest

from node.app.authoring.files.job_proposal import JobProposal
from node.base.types import OrgId
from node.edge.rpc import OperatorRefusal
from node.ledger.contracts.training import JobOptions, JobTerms
from node.ledger.protocol import LATEST
from node.testing.cluster import Cluster
from tests.tools.unmasked import approve_unmasked

ROWS = {"m1": 600, "m2": 500, "m3": 100}
"""Of a hundred rows, about twenty are held out: the others hear nothing of them."""
ROUNDS = 9
RECIPE = {
    "label": "ill",
    "columns": [{"kind": "numeric", "name": "age"}],
    "model": {"kind": "logistic"},
    "training": {"epochs": 1, "batch_rows": 16, "optimiser": "sgd", "learning_rate": 0.1},
    "held_out": True,
    "seed": 0,
}


def write_rows(member, count):
    chance = random.Random(member.org)
    ages = [chance.randint(20, 80) for _ in range(count)]
    lines = [f"{number},{age},{int(age + chance.gauss(0, 10) > 50)}" for number, age in enumerate(ages)]
    member.folder.root.joinpath("rows.csv").write_text("\n".join(["number,age,ill", *lines]))


async def trained(cluster, rows=ROWS):
    """The id of a job that all members have trained."""
    terms = JobTerms("Illness", "tests", (), ROUNDS, 2, json.dumps(RECIPE).encode())
    proposed = await cluster["m1"].submit("training", *JobProposal(terms, JobOptions(patience=3)).call(LATEST))
    await cluster.until_height(proposed.height)
    job = proposed.receipt.transaction
    for member in cluster.running:
        write_rows(member, rows[member.org])
        outcome = await approve_unmasked(member, job)
        assert outcome.accepted, outcome.reason
    await cluster.until(lambda: all(shown(member, job)["state"] == "done" for member in cluster.running))
    await cluster.until(lambda: all(shown(member, job)["model_path"] for member in cluster.running))
    return job


def shown(member, job):
    return member.up.backend.jobs(job)[0]


@pytest.mark.tier("quick")
async def test_a_job_ends_with_its_best_model_and_figures_of_rows_that_nobody_trained_on():
    async with Cluster(members=3, network="memory") as cluster:
        job = await trained(cluster)
        first, small = shown(cluster["m1"], job), shown(cluster["m3"], job)
        # The age says nearly all from the first round on, so that the job ends before its nine.
        assert first["training_round"] < ROUNDS
        result = next(entry for entry in first["figures"] if entry["training_round"] == first["model_round"])
        assert set(result["members"]) == {"m1", "m2"}
        assert result["together"] > 0.85
        assert result["here"]["rows"] + first["rows"]["m1"] == ROWS["m1"]
        assert abs(result["here"]["auc"] - result["members"]["m1"]) <= 0.01
        assert small["figures"][-1]["here"]["rows"] + first["rows"]["m3"] == ROWS["m3"]
        assert {shown(member, job)["model"] for member in cluster.running} == {first["model"]}

        backend = cluster["m1"].up.backend
        number = first["model_round"]
        version = backend.models(job)[number]
        assert (version["model"], version["is_result"]) == (first["model"], True)
        assert set(version["contributors"]) == {OrgId(org) for org in ROWS}
        await backend.remove_model(job, number)
        assert shown(cluster["m1"], job)["model_path"] is None
        assert await backend.restore_model(job, number) == version["path"]
        assert shown(cluster["m1"], job)["model_path"] == version["path"]
        with pytest.raises(OperatorRefusal, match="no model of training round 99"):
            await backend.remove_model(job, 99)


@pytest.mark.tier("release")
async def test_members_with_too_few_rows_to_tell_figures_judge_the_result_for_themselves():
    async with Cluster(members=2, network="memory") as cluster:
        found = shown(cluster["m1"], await trained(cluster, {"m1": 100, "m2": 100}))

    last = found["figures"][-1]
    assert last["training_round"] == found["model_round"] == ROUNDS
    assert last["members"] == {}
    assert last["here"]["rows"] + found["rows"]["m1"] == 100
