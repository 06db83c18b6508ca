"""A job file's protections reach the ledger, the Python API and the dashboard."""

import html
import json

import pytest

from node.api import DaemonRefused, Member
from node.base.codec import encode
from node.base.ml.accounting import cost_of
from node.cli.jobs.metrics import print_metrics
from node.cli.jobs.terms import print_job
from node.ledger.contracts.training import Approve, JobTerms, ProposeJob
from node.testing.cluster import Cluster
from tests.members.test_web import dashboard
from tests.tools.sharing import add_rows, say

JOB = {
    "name": "illness",
    "purpose": "tests",
    "rounds": 10,
    "recipe": {
        "label": "ill",
        "columns": [{"kind": "numeric", "name": "age", "range": [0, 120]}],
        "model": {"kind": "logistic"},
        "training": {"epochs": 1, "batch_rows": None, "optimiser": "sgd", "learning_rate": 0.1},
        "seed": 0,
    },
}


def job_file(folder, **fields):
    (folder / "job.json").write_text(json.dumps(JOB | fields))
    return folder / "job.json"


async def test_the_api_and_the_dashboard_state_the_protections_and_the_charge(tmp_path):
    async with (
        Cluster(members=4, network="memory") as cluster,
        dashboard(cluster) as (m1, _, browser),
        Member(m1.folder.root) as member,
    ):
        for name, epsilon in (("ample", 8), ("scarce", 1)):
            await add_rows(cluster, f"m1/{name}", "age,ill\n" + "30,1\n40,0\n" * 10, tmp_path)
            await member.privacy.set_budget(name, epsilon=epsilon)

        proposed = await member.jobs.propose(job_file(tmp_path, privacy={"epsilon": 4}), rounds=3)
        job = await member.jobs.get(proposed.id)
        page = html.unescape((await browser.open(f"/jobs/{proposed.id}"))[2])
        chinese = (await browser.open(f"/jobs/{proposed.id}", **{"Accept-Language": "zh"}))[2]
        data_page = (await browser.open("/data"))[2]

        assert not proposed.notes
        assert (job["aggregation"]["secure"], job["minimum"], job["privacy_cost"]) == (True, 3, cost_of(4))
        assert job["privacy"] == {"epsilon": 4, "delta": 1e-5, "max_grad_norm": 1}
        assert all(text in page for text in job["protections"].values())
        assert await member.privacy.charge_summary(proposed.id, "ample") in page
        assert "<dt>m1/scarce</dt>" in page
        assert "每行数据满足 ε = 4" in chinese
        assert "Privacy budgets" in data_page


async def test_the_views_name_the_unit_as_text_and_count_persons(tmp_path, capsys):
    unit = "<b>[red]id"
    async with (
        Cluster(members=2, network="memory") as cluster,
        dashboard(cluster) as (m1, _, browser),
        Member(m1.folder.root) as member,
    ):
        await add_rows(cluster, "m1/visits", f"{unit},age,ill\n1,30,1\n", tmp_path)
        await member.privacy.set_budget("visits", epsilon=8, unit=unit)
        proposed = await member.jobs.propose(job_file(tmp_path, privacy={"epsilon": 4, "unit": unit}))
        await say(cluster, "m1", "training", "approve", Approve(bytes.fromhex(proposed.id), bytes(32), 77))

        job_page, data_page = [(await browser.open(path))[2] for path in (f"/jobs/{proposed.id}", "/data")]
        chinese = (await browser.open(f"/jobs/{proposed.id}", **{"Accept-Language": "zh"}))[2]
        print_job(job := await member.jobs.get(proposed.id), "m1")
        printed = capsys.readouterr().out
        print_job(job | {"recipe": job["recipe"] | {"held_out": True}}, "m1")

    assert "<dt>Training persons</dt><dd>77</dd>" in job_page
    for page in (job_page, data_page, chinese):
        assert html.escape(unit) in page
        assert unit not in page
    assert "persons incl. held-out" in capsys.readouterr().out
    assert "training persons" in printed
    assert unit in printed


@pytest.mark.parametrize(
    ("recipe", "reason"),
    [
        ({"algorithm": "other", "depth": 6}, "this release has no algorithm 'other'"),
        ({"algorithm": "other", "model": {"kind": "program", "source": "pass"}}, "program is not allowed"),
        ({"algorithm": "other", "privacy": {"epsilon": 4, "rounds": 1}}, "its algorithm does not apply"),
        ([1], "not plain UTF-8 JSON"),
    ],
)
async def test_an_unsupported_recipe_is_shown_but_cannot_be_approved(tmp_path, capsys, recipe, reason):
    terms = JobTerms("illness", "tests", (), 1, 1, json.dumps(recipe).encode())
    async with (
        Cluster(members=1, network="memory") as cluster,
        dashboard(cluster) as (m1, _, browser),
        Member(m1.folder.root) as member,
    ):
        await add_rows(cluster, "m1/rows", "age,ill\n" + "30,1\n40,0\n" * 10, tmp_path)
        await m1.submit("training", "propose-job", encode(ProposeJob(terms)))

        (listed,) = await member.jobs.list()
        job = await member.jobs.get(listed["id"])
        print_job(job, "m1")
        print_metrics(job)

        assert job["recipe"] == recipe
        assert "illness" in capsys.readouterr().out
        assert [(await browser.open(path))[0] for path in ("/jobs", f"/jobs/{job['id']}")] == [200, 200]
        with pytest.raises(DaemonRefused, match=reason):
            await member.jobs.approve(job["id"], data_set="rows")
