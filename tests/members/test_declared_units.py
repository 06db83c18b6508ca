"""Approvals and refreshes compare the units in a data set's schema with those of the study or job."""

from functools import partial

import pytest

from node.api import DaemonRefused, InvalidArgument
from node.ledger.contracts import schemas
from tests.members.test_monthly import settled
from tests.members.test_opt_out import owner
from tests.tools.study_cluster import study_cluster

JOB = """
name = "Kidneys"
purpose = "tests"
rounds = 1
minimum = 1
[recipe]
label = "ill"
seed = 0
model = { kind = "logistic" }
columns = [{ kind = "numeric", name = "creatinine", unit = "mg/dL" }]
training = { epochs = 1, batch_rows = 32, optimiser = "sgd", learning_rate = 0.1 }
"""
EXACT = {"data_set": "lab", "accept_exact": True}
REFUSED = (DaemonRefused, InvalidArgument)


def plan(**fields):
    columns = {"creatinine": {"kind": "numeric", **fields}, "ill": {"kind": "numeric"}}
    return {"disclosure": "exact", "columns": columns, "cohorts": {"all": {}}}


async def add_lab(net, folder, member, org, unit, rows):
    column = schemas.SchemaColumn("Creatinine", "number", unit, None, None, (), "", True, True)
    label = schemas.SchemaColumn("ill", "integer", "", None, None, (), "", True, True)
    await net.submit(org, schemas.NAME, "register", schemas.Register("lab", "", (column, label)))
    file = folder / "lab.csv"
    file.write_text("Creatinine,ill\n" + "".join(f"{1 + n / 64},{n % 2}\n" for n in range(rows)))
    await member.data.add(file, "lab", label="Lab", purpose="tests", schema=f"{org}/lab")
    await settled(net)


async def test_units_that_differ_stop_approvals_and_refreshes(tmp_path):
    async with study_cluster(2, analyst=False) as net, owner(net.cluster["m1"]) as m1, owner(net.cluster["m2"]) as m2:
        add = partial(add_lab, net, tmp_path)
        await add(m1, "m1", "mg/dl", 40)
        await add(m2, "m2", "µmol/L", 41)
        (tmp_path / "job.toml").write_text(JOB)
        job = (await m2.jobs.propose(tmp_path / "job.toml")).id
        undeclared = (await net.propose(plan())).hex()
        await m1.studies.approve(undeclared, **EXACT)
        declared = (await net.propose(plan(unit="mg/dL"))).hex()

        with pytest.raises(REFUSED, match=r"'µmol/L' in the schema of m2/lab, but in 'mg/dl' in m1/lab"):
            await m2.studies.approve(undeclared, **EXACT)
        with pytest.raises(REFUSED, match=r"factor = 0\.011312, decimals = 8 }  # for creatinine"):
            await m2.studies.approve(declared, **EXACT)
        with pytest.raises(REFUSED, match=r"'mg/dL' in 'Kidneys'.*factor = 0\.011312"):
            await m2.jobs.approve(job, data_set="lab")

        await m2.studies.approve(undeclared, omit=["creatinine"], **EXACT)
        await add(m2, "m2", "mg%", 42)
        with pytest.raises(REFUSED, match="--accept units-may-differ:creatinine"):
            await m2.jobs.approve(job, data_set="lab")
        await m2.studies.approve(declared, accept=["units-may-differ"], **EXACT)
        approved = await m2.jobs.approve(job, data_set="lab", accept=["units-may-differ:creatinine"])
        for notes in ((await m2.studies.get(declared))["notes"], approved.notes):
            assert sum("'mg%' in the schema of m2/lab" in note for note in notes) == 1

        await m1.studies.approve(declared, follow=True, **EXACT)
        await add(m1, "m1", "mg/L", 43)
        refresh = await m1.studies.get((await m1.studies.refresh(declared)).id)

        assert "unit = { factor = 0.1, decimals = 7 }" in "".join(refresh["notes"])
        assert sorted(refresh["deferred"]) == ["m1", "m2"]


async def test_evaluation_expects_the_units_of_training(tmp_path):
    async with study_cluster(2, analyst=False) as net, owner(net.cluster["m1"]) as m1, owner(net.cluster["m2"]) as m2:
        await add_lab(net, tmp_path, m1, "m1", "mg/dL", 40)
        await add_lab(net, tmp_path, m2, "m2", "µmol/L", 41)
        (tmp_path / "job.toml").write_text('participants = ["m1"]' + JOB.replace(', unit = "mg/dL"', ""))
        job = (await m1.jobs.propose(tmp_path / "job.toml")).id
        await m1.jobs.approve(job, data_set="lab")
        async for _ in m1.jobs.watch(job):
            pass

        evaluation = (await m1.jobs.evaluate(job, participants=["m2"])).id
        await settled(net)

        with pytest.raises(REFUSED, match=r"'µmol/L' in the schema of m2/lab, but in 'mg/dL' in m1/lab"):
            await m2.jobs.approve(evaluation, data_set="lab")
