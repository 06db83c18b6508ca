"""A private study and training jobs spend one budget on real daemons, from the command line."""

import asyncio
import json
import shutil

import pytest

from node.base.codec import encode
from node.base.ml.accounting import cost_of
from node.ledger.contracts import studies, training
from tests.cluster.test_statistics import ANALYST, JOB, ROWS, Network
from tests.tools.trial_rows import write_trial

pytestmark = [pytest.mark.tier("release"), pytest.mark.timeout(600)]

OWNERS = ("east", "north")
STUDY = """
name = "registry"
purpose = "tests"
owners = ["east", "north"]
analysts = ["lab"]
expires = 2100-01-01
disclosure = "private"
epsilon = 4.0
confirmed_public = true

[columns.age]
kind = "numeric"
range = [0, 120]
"""
LIMIT, JOB_COST = cost_of(4.0), cost_of(2.0)
NOT_BACKED_UP = shutil.ignore_patterns("votes.log", "operator.sock")
"""The backup keeps its ledger, which shows an unspent budget."""


@pytest.fixture
def net(tmp_path, tools):
    site = tools.Site(tmp_path / "net", (*ROWS, ANALYST))
    try:
        site.found("budget")
        asyncio.run(site.start())
        yield Network(site)
    finally:
        site.stop()
    tools.assert_clean(site.logs())


def propose_job(net):
    recipe = JOB["recipe"] | {"columns": [{"kind": "numeric", "name": "age", "range": [0, 120]}], "held_out": False}
    job = JOB | {"rounds": 1, "participants": OWNERS, "privacy": {"epsilon": 2}, "recipe": recipe}
    (net.root / "job.json").write_text(json.dumps(job))
    return net.publish("east", "job", "propose", net.root / "job.json")


def spent(net):
    """What east's data set has spent, once all members agree."""
    asyncio.run(net.site.same_head())
    return net.json("east", "privacy", "show", "rows")[0]["spent"]


def test_a_study_and_a_job_share_a_budget_across_a_restart_and_a_restore(net, tools, tmp_path):
    site, east = net.site, net.site.folder("east")
    for org, epsilon in zip(OWNERS, (4, 8), strict=True):
        rows = write_trial(tmp_path / f"{org}.csv", ROWS[org])
        net.run(org, "data", "add", rows, "--name", "rows", "--label", "Rows", "--purpose", "tests", "--yes")
        net.publish(org, "privacy", "budget", "rows", "--epsilon", epsilon, "--yes")
    (net.root / "study.toml").write_text(STUDY)
    study = net.publish(ANALYST, "study", "propose", net.root / "study.toml")
    for org in OWNERS:
        net.publish(org, "study", "approve", study, "--dataset", "rows", "--yes")
    site.kill("east")
    shutil.copytree(east, tmp_path / "backup", ignore=NOT_BACKED_UP)
    site.launch("east")
    assert spent(net) == 0

    first = net.stats("count", "--spend", "40%")
    job = propose_job(net)
    for org in OWNERS:
        net.publish(org, "job", "approve", job, "--dataset", "rows", "--yes")
    tools.wait_for(lambda: net.json("east", "job", "show", job)["state"] == "done", "the job")
    site.kill("east")
    site.launch("east")
    assert spent(net) == (total := LIMIT * 40 // 100 + JOB_COST)

    site.kill("east")
    shutil.rmtree(east)
    shutil.copytree(tmp_path / "backup", east)
    site.launch("east")
    assert spent(net) == total
    late = propose_job(net)
    second = net.stats("count", "--where", "age >= 0", "--spend", "25%")
    left = net.json(ANALYST, "study", "show")["privacy"]["remaining"]

    assert 0 < left == LIMIT - total - LIMIT // 4 < JOB_COST
    assert all(abs(each["rows"] - 400) < 7 * each["std_error"] for each in (first, second))
    assert net.stats("count", "--spend", "40%")["rows"] == first["rows"]
    assert "overdraw" in tools.refused("--dir", east, "job", "approve", late, "--dataset", "rows", "--yes")
    assert "at most" in tools.refused("--dir", site.folder(ANALYST), "stats", "count", "--spend", "10%")
    # The ledger refuses them too if a client doesn't.
    ask = studies.AskPrivate(bytes.fromhex(study), "count", 1, b"", left + 1)
    approve = training.Approve(bytes.fromhex(late), bytes(32), 200, (training.Used("east/rows", 1, None),))
    assert asyncio.run(code_of(site, ANALYST, studies.CONTRACT, ask.method, ask)) == "over-budget"
    assert asyncio.run(code_of(site, "east", training.CONTRACT, "approve", approve)) == "over-budget"
    assert spent(net) == LIMIT - left


async def code_of(site, org, contract, method, call):
    async with site.client(org) as client:
        return (await client.submit(contract, method, encode(call))).code
