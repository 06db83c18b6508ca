"""What leaves a real member in a private job, measured as an observer of the ledger and the models would."""

import json
import re

import numpy as np
import pytest

from node.app.authoring.files.jobfile import read_proposal
from node.base.errors import ExplainedError
from node.base.ml.accounting import cost_of
from node.core.averaging.fedavg import flat
from node.learning.spec.modelfile import open_model
from node.ledger.contracts.training import JobState
from node.ledger.contracts.training.weights import accurate_weights_of
from node.ledger.protocol import LATEST
from node.testing.cluster import Cluster
from tests.members.test_privacy_budgets import M1, M2, job_of
from tests.tools.sharing import PURPOSE, add_rows

ROWS, UNUSED, ROUNDS, EPOCHS, RATE, NORM, EPSILON = 500, 1000, 2, 2, 0.1, 0.5, 8


def categorical(name, count):
    categories = [f"c{index}" for index in range(count)]
    return {"kind": "categorical", "name": name, "categories": categories, "indicate_missing": False}


JOB = {
    "name": "canaries",
    "purpose": PURPOSE,
    "rounds": ROUNDS,
    "privacy": {"epsilon": EPSILON, "max_grad_norm": NORM},
    "recipe": {
        "label": "ill",
        "weight": "weight",
        "held_out": True,
        "columns": [categorical("canary", ROWS), categorical("unused", UNUSED)],
        "model": {"kind": "logistic"},
        "training": {"epochs": EPOCHS, "batch_rows": 64, "optimiser": "sgd", "learning_rate": RATE},
        "seed": 0,
    },
}
# Each row has a category of its own and a gradient far above the clipping norm. No row has an `unused` category.
TABLE = "canary,unused,weight,ill\n" + "".join(f"c{index},,1000,1\n" for index in range(ROWS))


async def test_committed_updates_are_clipped_and_carry_the_noise_that_was_paid_for(tmp_path):
    proposal = read_proposal(tmp_path, job=JOB, count=1, protocol=LATEST)
    async with Cluster(1, network="memory") as cluster, cluster[M1].connect() as member:
        await add_rows(cluster, "m1/patients", TABLE, tmp_path)
        id_ = (await cluster[M1].submit("training", *proposal.call(LATEST))).receipt.transaction.hex()
        await member.jobs.approve(id_, data_set="patients")
        await cluster.until(lambda: job_of(cluster, id_).state >= JobState.DONE, 60)
        job, versions = job_of(cluster, id_), await member.models.list(id_)
        files = [next(cluster[M1].folder.models.rglob(f"round-{number}.safetensors")) for number in range(ROUNDS + 1)]
        models = np.array([flat(open_model(file.read_bytes())[1]) for file in files])

    # With one contributor, a model's change is exactly the committed update. Express it in clipping norms.
    updates = np.diff(models, axis=0) * (0.8 * ROWS) / (RATE * NORM)
    canaries, unused = updates[:, 1 : 1 + ROWS] / EPOCHS, updates[:, 1 + ROWS :] / np.sqrt(EPOCHS)
    # A clipped gradient is split evenly between the bias and the row's category, and a fifth of the rows is held out.
    assert canaries.mean() == pytest.approx(0.8 / np.sqrt(2), rel=0.3)
    assert unused.std() == pytest.approx(np.sqrt(ROUNDS * EPOCHS * 1e6 / job.privacy_cost), rel=0.08)
    assert abs(np.corrcoef(unused)[0, 1]) < 0.16
    assert (job.state, job.privacy_cost, job.approvals[0].rows) == (JobState.DONE, cost_of(EPSILON), ROWS)
    assert any(version["here"] for version in versions), "the member evaluates the models"
    assert not any(version["members"] for version in versions), "but publishes no metrics"


async def test_a_job_with_a_unit_publishes_and_weights_by_the_number_of_persons(tmp_path):
    columns = [{"kind": "numeric", "name": "age", "range": [18, 110]}]
    recipe = JOB["recipe"] | {"columns": columns, "weight": None}
    job_file = JOB | {"privacy": JOB["privacy"] | {"unit": "patient_id"}, "recipe": recipe}
    proposal = read_proposal(tmp_path, job=job_file, count=2, protocol=LATEST)
    persons, rows = {M1: 120, M2: 200}, {M1: 1777, M2: 613}
    async with Cluster(2, network="memory") as cluster:
        proposed = await cluster[M1].submit("training", *proposal.call(LATEST))
        await cluster.until_height(proposed.height)
        id_ = proposed.receipt.transaction.hex()
        for org in persons:
            lines = [f"p{row % persons[org]},{20 + row % 70},{int(row % 70 > 30)}\n" for row in range(rows[org])]
            (file := cluster[org].folder.root / "visits.csv").write_text("patient_id,age,ill\n" + "".join(lines))
            async with cluster[org].connect() as member:
                await member.jobs.approve(id_, file, unit="patient_id")
        await cluster.until(lambda: job_of(cluster, id_).state >= JobState.DONE, 60)
        job = job_of(cluster, id_)
        async with cluster[M1].connect() as member:
            report = await member.models.evaluate(id_)
            shown = json.dumps([await member.jobs.get(id_), await member.models.list(id_)], default=str)

    assert job.state is JobState.DONE
    assert {approval.org: approval.rows for approval in job.approvals} == persons
    assert job.weights == accurate_weights_of(list(persons.values()), job.terms.weight_cap_permille)
    assert not re.search(r"(?<![\w.])(1,?777|613)(?![\w.])", f"{job} {shown}")
    assert 0 < report.rows < rows[M1] / 2


async def test_an_approval_reads_each_cell_alone_and_the_job_takes_its_rate_from_the_counts(tmp_path):
    columns = [{"kind": "numeric", "name": "dose", "range": [0, 2000]}]
    training = JOB["recipe"]["training"] | {"learning_rate_max": 50}
    recipe = JOB["recipe"] | {"columns": columns, "weight": None, "training": training}
    proposal = read_proposal(tmp_path, job=JOB | {"recipe": recipe}, count=1, protocol=LATEST)
    table = "dose;ill\n" + "".join(f"1,{200 + row};{row % 2}\n" for row in range(99)) + "1,5;0\n"
    async with Cluster(1, network="memory") as cluster, cluster[M1].connect() as member:
        (cluster[M1].folder.root / "rows.csv").write_text(table)
        id_ = (await cluster[M1].submit("training", *proposal.call(LATEST))).receipt.transaction.hex()
        with pytest.raises(ExplainedError, match=r"Column dose, row 1: .* reads each cell on its own.*decimal-comma"):
            await member.jobs.approve(id_, "rows.csv")
        await member.jobs.approve(id_, "rows.csv", read_as=["decimal-comma"])
        await cluster.until(lambda: job_of(cluster, id_).state >= JobState.DONE, 60)
        model = await member.models.show(id_)

    assert model.preparation["learning_rate"] == pytest.approx(RATE * 100 * np.sqrt(cost_of(EPSILON) / 1e6) / (2 * 3))
