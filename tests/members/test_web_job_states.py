"""A job's page says what `lepton job show` says, and offers the next step in every state."""

import asyncio
import html
import json
import re

import pytest
from typer.testing import CliRunner

from node.api import InvalidArgument, NotAccepted
from node.app.practice.plan import read_scenario
from node.base.codec import encode
from node.cli.main import lepton
from node.ledger.contracts import training
from node.testing.cluster import Cluster
from tests.members.test_web import dashboard
from tests.members.test_web_access import signed_in
from tests.tools.sharing import say
from tests.tools.tree_jobs import COLUMNS, tree_job, tree_members

WAIT_S = 120
CHINESE = {"Accept-Language": "zh"}
LOGISTIC = {
    "label": "late",
    "columns": COLUMNS,
    "model": {"kind": "logistic"},
    "training": {"epochs": 1, "batch_rows": None, "optimiser": "sgd", "learning_rate": 1.0},
    "held_out": True,
    "seed": 0,
}


async def command(member, *words):
    result = await asyncio.to_thread(CliRunner().invoke, lepton, ["--dir", str(member.folder.root), "job", *words])
    return " ".join(result.output.split())


async def page_of(browser, job, state, **headers):
    """Pages are cached by their address, so each `state` gets its own."""
    status, _, page = await browser.open(f"/jobs/{job}?{state}=1", **headers)
    assert status == 200
    return html.unescape(page)


def banner(page):
    block = re.search(r'id="waits">(.*?)</div>', page, re.S)[1]
    return re.findall("<p>(.*?)</p>", block)


async def submit(browser, action, fields):
    """Submit a form, and confirm its question if it has one."""
    page = (await browser.open(f"/do/{action}", fields))[2]
    if seen := re.search(r'name="_seen" value="(\w+)"', page):
        page = (await browser.open(f"/do/{action}", {**fields, "_seen": seen[1]}))[2]
    return page


def shown(member, job):
    return member.up.backend.jobs(bytes.fromhex(job))[0]


async def test_a_refused_job_is_proposed_again_from_its_page(tmp_path):
    file = tmp_path / "job.json"
    file.write_text(
        json.dumps({"name": "Ill", "purpose": "tests", "rounds": 3, "recipe": read_scenario("heart").recipe})
    )
    async with Cluster(2, network="memory") as cluster, dashboard(cluster) as (m1, login, browser):
        job = (await m1.client.jobs.propose(file)).id
        waiting, printed = await page_of(browser, job, "proposed"), await command(m1, "show", job)
        viewed = await page_of(await signed_in(m1, login, "alice"), job, "proposed")
        await say(cluster, "m2", "training", "refuse", training.Refuse(bytes.fromhex(job), "no"))
        await cluster.until(lambda: shown(m1, job)["state"] == "refused")

        refused = await page_of(browser, job, "refused", **CHINESE)
        again = await submit(browser, "jobs.propose_again", {"job": job, "without[]": "m2"})

        old, new = shown(m1, job), shown(m1, re.search(r'href="/jobs/(\w+)">Open the job', again)[1])
        assert f"job propose-again {job[:16]} [--without m2]" in await command(m1, "show", job)

    assert banner(waiting) == [
        "Waiting for approval from m1, m2.",
        "Your organisation proposed this job, and must approve it too.",
    ]
    assert " ".join(banner(waiting)) in printed
    assert "“Approve and join” needs the role approver or admin." in viewed
    assert "m2 已拒绝" in refused
    assert 'name="without[]" value="m2" checked' in refused
    assert "must approve it too" in again
    assert (new["state"], new["participants"], new["minimum"]) == ("proposed", ["m1"], 1)
    assert (new["recipe"], new["rounds"]) == (old["recipe"], old["rounds"])


async def stranded_tree_job(network):
    """A tree job of m1 and m2 that has trees, after m2 has gone offline."""
    cluster = network.cluster
    job = await network.propose(tree_job(rounds=2000, held_out=False, participants=["m1", "m2"]))
    for org in ("m1", "m2"):
        await network.clients[org].jobs.approve(job, network.files[org])
    await cluster.until(lambda: shown(cluster["m1"], job)["boosting"]["rounds"], WAIT_S)
    await cluster.kill("m2")
    await cluster.until(lambda: shown(cluster["m1"], job)["offline"] == ["m2"], WAIT_S)
    return job


@pytest.mark.tier("release")
async def test_no_number_of_stops_loses_the_trees(tmp_path):
    async with tree_members(tmp_path, 4) as network, dashboard(network.cluster) as (m1, _, browser):
        cluster, job = network.cluster, await stranded_tree_job(network)
        paused = await page_of(browser, job, "paused")
        await cluster.kill("m3")
        await cluster.until(lambda: shown(m1, job)["lacks_quorum"], WAIT_S)
        halted, printed_halted = await page_of(browser, job, "halted"), await command(m1, "show", job)

        stop = "training", "stop", encode(training.Stop(bytes.fromhex(job)))
        await asyncio.gather(*(m1.up.backend.submit(*stop, None) for _ in range(2)))
        await cluster.restart("m3")
        await cluster.until(lambda: shown(m1, job)["is_stopping"], WAIT_S)
        await submit(browser, "jobs.stop", {"job": job})
        printed = await command(m1, "stop", job)
        stopping = await page_of(browser, job, "stopping")
        await cluster.restart("m2")
        ended = await network.ended(job)

    assert banner(paused)[0].startswith("Offline: m2. Every sum needs all participants")
    assert banner(halted)[0].startswith("No quorum")
    assert " ".join(banner(halted)) in printed_halted
    assert "Time remaining" not in paused + halted + stopping
    assert banner(stopping)[0].startswith("Stopping; waiting for m2.")
    assert banner(stopping)[0] in printed
    assert ("/do/jobs.stop" in stopping, "/do/jobs.abandon" in stopping) == (False, True)
    assert (ended["state"], ended["model"] is None) == ("done", False)


@pytest.mark.tier("release")
async def test_giving_up_the_trees_is_confirmed_and_leaves_no_score(tmp_path):
    async with tree_members(tmp_path, 4) as network, dashboard(network.cluster) as (m1, _, browser):
        job = await stranded_tree_job(network)
        with pytest.raises(InvalidArgument, match="Only the trees of a job that is stopping"):
            await m1.client.jobs.abandon(job)
        await m1.client.jobs.stop(job)
        await network.cluster.until(lambda: shown(network.cluster["m3"], job)["is_stopping"], WAIT_S)
        with pytest.raises(NotAccepted) as by_another:
            await network.clients["m3"].jobs.stop(job)

        question = (await browser.open("/do/jobs.abandon", {"job": job}))[2]
        await command(m1, "abandon", job)
        unconfirmed = shown(m1, job)
        await submit(browser, "jobs.abandon", {"job": job})

        failed, printed = shown(m1, job), await command(m1, "show", job)
        events = [entry["event"] for entry in (await m1.client.audit.trail())["entries"]]

    assert events.count("job-stopped") == 2, "the stop and the abandonment"
    assert f"Give up the trees of trees ({job[:16]})?" in question
    assert by_another.value.outcome.code == "not-proposer"
    assert unconfirmed["is_stopping"]
    assert (failed["state"], failed["boosting"]["training_loss"]) == ("failed", None)
    assert "log loss" not in printed


@pytest.mark.tier("release")
async def test_the_headline_is_the_commands_and_a_refused_continuation_runs_when_proposed_again(tmp_path):
    async with tree_members(tmp_path, 2) as network, dashboard(network.cluster) as (m1, _, browser):
        first = (await network.run({"name": "Late", "purpose": "tests", "rounds": 2, "recipe": LOGISTIC}))["id"]
        page, printed = await page_of(browser, first, "done"), await command(m1, "show", first)
        elsewhere = await command(network.cluster["m2"], "show", first)
        refused = await m1.client.jobs.continue_from(first)
        await m1.client.jobs.refuse(refused.id, "later")

        again = await m1.client.jobs.propose_again(refused.id)
        await network.cluster.until_height(again.height)
        review = await page_of(browser, again.id, "proposed", **CHINESE)
        await network.approve(again.id)
        continued = await network.ended(again.id)

    kind, value = re.search(r"<dt>AUC, ([a-z ]+)</dt><dd>([\d.]+)</dd>", page).groups()
    assert kind == "rounded mean of members"
    assert f"AUC {value} ({kind})" in printed
    assert f"AUC {value} ({kind})" in elsewhere
    assert re.search(f'id="parent">[^<]*<a href="/jobs/{first}">Late</a>', review)
    assert (continued["state"], continued["parent"]["job"]) == ("done", first)


@pytest.mark.tier("release")
async def test_proposing_again_sends_a_model_to_no_new_member(tmp_path):
    async with tree_members(tmp_path, 3) as network:
        jobs = network.clients["m1"].jobs
        first = await network.propose(tree_job(rounds=1, participants=["m1", "m2"]))
        for org in ("m1", "m2"):
            await network.clients[org].jobs.approve(first, network.files[org])
        await network.ended(first)
        wider = await jobs.continue_from(first, participants=["m3"])
        evaluation = await jobs.evaluate(first, ["m3"])
        await jobs.withdraw(wider.id)
        await jobs.withdraw(evaluation.id)

        with pytest.raises(InvalidArgument, match="parent model to m3, which only an admin may do"):
            await jobs.propose_again(wider.id)
        with pytest.raises(InvalidArgument, match="an admin must propose a new one"):
            await jobs.propose_again(evaluation.id)
        with pytest.warns(UserWarning, match="histograms are not masked"):
            outcome = await jobs.propose_again(wider.id, without=["m3"])
        again = await jobs.get(outcome.id)

    assert (again["participants"], again["minimum"], again["parent"]["job"]) == (["m1", "m2"], 2, first)


@pytest.mark.tier("release")
async def test_proposing_again_lowers_the_minimum_only_to_the_number_of_participants(tmp_path):
    async with tree_members(tmp_path, 4) as network:
        jobs = network.clients["m1"].jobs
        terms = {"name": "Late", "purpose": "tests", "rounds": 2, "minimum": 4, "aggregation": {"secure": False}}
        first = await network.propose({**terms, "recipe": LOGISTIC})
        await jobs.withdraw(first)

        again = await jobs.get((await jobs.propose_again(first, without=["m4"])).id)

    assert again["minimum"] == 3
