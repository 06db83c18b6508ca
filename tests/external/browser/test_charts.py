"""The job pages of every kind of job, as a read-only user sees them. `scripts/test --with browser` runs it."""

import asyncio
import json
import math
import random
import re

import pytest

from node.api import Member
from node.app.folder.users import Users
from node.testing.cluster import Cluster
from tests.members.test_tree_views import COLUMN, start_tree_job
from tests.members.test_web import dashboard

LONG_ROUNDS = 230
"""More than the operator API returns."""
PHONE = {"viewport": {"width": 360, "height": 740}, "has_touch": True, "device_scale_factor": 2}
PROGRAM = """
import torch

def build_model(config):
    return torch.nn.Linear(config["inputs"], config["outputs"])

def evaluate(model, batches, config):
    errors = torch.cat([(model(x).sigmoid().flatten() - y.flatten()).abs() for x, y in batches])
    return {"brier": (errors**2).mean(), "worst error": errors.max()}
"""
RECIPE = {
    "label": "ill",
    "columns": [{"kind": "numeric", "name": name, "range": [0, 100]} for name in ("age", "weight")],
    "model": {"kind": "logistic"},
    "training": {"epochs": 1, "batch_rows": None, "optimiser": "sgd", "learning_rate": 0.3},
    "held_out": True,
    "seed": 0,
}


def write_rows(member, count):
    rng = random.Random(member.org)
    lines = ["age,weight,days,ill"]
    for _ in range(count):
        age, weight = rng.randint(20, 90), rng.randint(50, 100)
        risk = rng.gauss(age / 20 - weight / 30, 1)
        lines.append(f"{age},{weight},{1 + round(300 * math.exp(-risk))},{int(risk > 0.2)}")
    (member.folder.root / "rows.csv").write_text("\n".join(lines))


async def start(cluster, file, name, orgs, rounds, recipe, minimum=None, **terms):
    """Propose a job and approve it everywhere. Returns its id."""
    job = {"name": name, "purpose": "health research", "rounds": rounds, "recipe": RECIPE | recipe, **terms}
    file.write_text(json.dumps(job))
    async with Member(cluster["m1"].folder.root) as member:
        proposed = await member.jobs.propose(file, participants=orgs, minimum=minimum or len(orgs))
        if "model" in recipe:
            await member.programs.allow(proposed.id)
    await cluster.until_height(proposed.height)
    for org in orgs:
        outcome = await cluster[org].up.backend.approve(proposed.transaction, "rows.csv", "", b"", ())
        assert outcome.accepted, outcome.reason
    return proposed.id


async def until_ended(cluster, id_):
    """Wait for as long as the rounds advance, however slow the machine is."""

    def progress():
        # Only the summary: polling all of a long job's metrics would starve the members, which share this loop.
        (job,) = (one for one in cluster["m1"].up.backend.jobs(None) if one["id"] == id_)
        return job["state"], job["training_round"]

    while (seen := progress())[0] not in ("done", "failed"):
        await cluster.until(lambda seen=seen: progress() != seen, 300)


async def legend(page, at=0):
    """The labels and values of a chart's legend."""
    rows = page.locator(".plot").nth(at).locator(".u-series")
    await rows.first.wait_for()
    return dict(await rows.evaluate_all("rows => rows.map(row => [...row.cells].map(cell => cell.textContent))"))


async def pointed_round(page):
    """The round that the first chart's legend shows once the cursor is on it."""
    await page.locator(".u-cursor-x:not(.u-off)").first.wait_for(state="attached")
    await page.evaluate("new Promise(requestAnimationFrame)")
    return int(await page.locator(".u-value").first.text_content())


@pytest.mark.timeout(900)
async def test_charts_of_every_kind_of_job(open_link, tmp_path):
    settings = {"learning": {"unconfined": True}}
    async with Cluster(members=4, network="memory", settings=settings) as cluster, dashboard(cluster) as (m1, login, _):

        def job(id_):
            return m1.up.backend.jobs(bytes.fromhex(id_))[0]

        for org, count in (("m1", 600), ("m2", 100), ("m3", 500)):
            write_rows(cluster[org], count)
        file, ids = tmp_path / "job.json", {}
        (tmp_path / "program.py").write_text(PROGRAM)
        program = {
            "model": {"kind": "program", "file": "program.py"},
            "metric": {"name": "brier", "direction": "minimize"},
        }
        for name, orgs, rounds, recipe, terms in (
            ("survival", ["m1", "m2"], 8, {"label": {"kind": "survival", "name": "days", "event": "ill"}}, {}),
            ("private", ["m1"], 12, {}, {"privacy": {"epsilon": 4}}),
            ("program", ["m1"], LONG_ROUNDS, program, {}),
        ):
            ids[name] = await start(cluster, file, f"A {name} job <b>", orgs, rounds, recipe, **terms)
            await until_ended(cluster, ids[name])
            assert job(ids[name])["state"] == "done", job(ids[name])["reason"]

        # A running job's chart grows in place.
        Users(m1.folder).add("alice", ["viewer"])
        link = login.link(Users(m1.folder).issue("alice", "link", 900))
        alice = await open_link("alice", link)
        page, secure = alice.page, {"aggregation": {"secure": True}}
        ids["secure"] = await start(cluster, file, "A secure job", ["m1", "m2", "m3"], 5_000, {}, **secure)
        await page.goto(f"{alice.address}/jobs/{ids['secure']}")
        await page.get_by_text("Time remaining").wait_for()
        await page.locator(".plot canvas").nth(1).wait_for()
        while await page.evaluate("[...plots.values()][0].data[0].length") < 12:  # noqa: ASYNC110 browser state
            await asyncio.sleep(0.2)
        await alice.shoot("running")
        async with Member(m1.folder.root) as member:
            await member.jobs.stop(ids["secure"])

        phone = await open_link("phone", login.link(), **PHONE)
        for name, id_ in ids.items():
            await page.goto(f"{alice.address}/jobs/{id_}")
            await legend(page)
            await alice.look(name)
        await phone.page.goto(f"{phone.address}/jobs/{ids['program']}")
        await legend(phone.page)
        await phone.look("program")
        await phone.page.get_by_role("link", name="Models", exact=True).click()
        link_box = await phone.page.get_by_role("link", name="Download", exact=True).first.bounding_box()
        assert link_box["x"] + link_box["width"] <= PHONE["viewport"]["width"] - 15
        chinese = await open_link("chinese", link, locale="zh-CN", **PHONE)
        await chinese.page.goto(f"{chinese.address}/jobs/{ids['secure']}")
        assert "成员均值" in await legend(chinese.page)
        await chinese.look("secure")
        await chinese.page.locator(".u-over").first.tap()
        assert await pointed_round(chinese.page) == pytest.approx(job(ids["secure"])["training_round"] / 2, abs=3)

        await page.goto(f"{alice.address}/jobs/{ids['survival']}")
        values = await legend(page)
        assert list(values) == ["Training round", "Mean of members", "m1", "m1 (exact)"]
        assert values["Training round"] == str(job(ids["survival"])["model_round"])
        await page.get_by_role("heading", name="C-index on held-out data").wait_for()
        await page.get_by_text("No published metrics from m2").wait_for()

        await page.goto(f"{alice.address}/jobs/{ids['private']}")
        assert list(await legend(page)) == ["Training round", "m1"]
        await page.get_by_text("Members of a private job publish no metrics").wait_for()

        await page.goto(f"{alice.address}/jobs/{ids['program']}")
        await page.get_by_text("Lower is better. Members publish").wait_for()
        await page.locator(".u-over").first.hover()
        assert await pointed_round(page) == pytest.approx(LONG_ROUNDS / 2, abs=2)
        await page.get_by_role("link", name="worst error").click()
        await page.get_by_role("heading", name="worst error at m1").wait_for()
        last = job(ids["program"])
        (best,) = (entry for entry in last["figures"] if entry["training_round"] == last["model_round"])
        assert (await legend(page, 1))[
            "worst error on held-out data"
        ] == f"{best['here']['metrics']['worst error']:.3f}"

        await page.get_by_role("link", name="Training", exact=True).click()
        for name in ("private", "secure", "survival"):
            await page.get_by_label(f"Compare A {name} job").check()
        await alice.look("jobs")
        await page.get_by_role("button", name="Compare selected jobs").click()
        await page.get_by_role("link", name="AUC, this member").click()
        await page.get_by_role("heading", name="AUC, this member").wait_for()
        labels = [re.sub(r" \(\w+\)", "", label) for label in await legend(page)]
        assert labels == ["Training round", "A secure job", "A private job <b>"]
        await alice.look("comparison")
        await chinese.page.goto(page.url)
        await legend(chinese.page)
        await chinese.look("comparison")
        assert [alice.faults, phone.faults, chinese.faults] == [[], [], []]
        for visitor in (alice, phone, chinese):
            await visitor.page.close()


async def test_a_paused_round_and_a_false_sum_are_announced(open_link, tmp_path, monkeypatch):
    async with Cluster(members=4, network="memory") as cluster, dashboard(cluster) as (m1, login, _):
        file, orgs = tmp_path / "job.json", ["m1", "m2", "m3"]
        job = {
            "name": "A secure job",
            "purpose": "tests",
            "rounds": 5,
            "recipe": RECIPE,
            "aggregation": {"secure": True},
        }
        file.write_text(json.dumps(job))
        async with Member(m1.folder.root) as member:
            proposed = await member.jobs.propose(file, participants=orgs)
        # The contract's own tests produce real pauses and false sums. Here only the messages matter.
        jobs = m1.up.backend.jobs
        incidents = {"state": "training", "shortfall": 1, "missing": ["m3"]}
        incidents["false_sums"] = [{"org": "m2", "training_round": 4}]
        monkeypatch.setattr(m1.up.backend, "jobs", lambda id_: [one | incidents for one in jobs(id_)])

        for name, kind, paused, false_sum in (
            ("english", {}, "it needs 1 more participant. Missing: m3.", "m2 signed a false sum in training round 4"),
            ("chinese", {"locale": "zh-CN", **PHONE}, "还需要", "m2"),
        ):
            visitor = await open_link(name, login.link(), **kind)
            await visitor.page.goto(f"{visitor.address}/jobs/{proposed.id}")
            await visitor.page.get_by_text(paused).wait_for()
            assert false_sum in await visitor.page.locator(".alert.bad").text_content()
            await visitor.look("paused")
            await visitor.page.close()


@pytest.mark.timeout(600)
async def test_a_missing_member_gets_a_banner_and_breaks_the_line(open_link, tmp_path):
    async with Cluster(members=4, network="memory") as cluster, dashboard(cluster) as (m1, login, _):
        orgs = ["m1", "m2", "m3", "m4"]
        for org in orgs:
            write_rows(cluster[org], 600)
        terms = {"aggregation": {"secure": True}, "pooled_metrics": ["auc"], "deadline_ms": 20_000}
        id_ = await start(cluster, tmp_path / "job.json", "A dropout", orgs, 5_000, {}, minimum=3, **terms)

        def training_round():
            return m1.up.backend.jobs(None)[0]["training_round"]

        await cluster.until(lambda: training_round() > 8, 300)
        await cluster.kill("m4")
        left = training_round()
        await cluster.until(lambda: training_round() > left + 8, 300)
        for name, kind, banner, label in (
            ("english", {}, r"Offline since round \d+: m4\.", "3 of 4"),
            ("chinese", {"locale": "zh-CN", **PHONE}, "离线.m4", "4 个中的 3 个"),
        ):
            visitor = await open_link(name, login.link(), **kind)
            await visitor.look("running-overview")
            await visitor.page.goto(f"{visitor.address}/jobs/{id_}")
            await visitor.page.get_by_role("status").get_by_text(re.compile(banner)).wait_for()
            await legend(visitor.page)
            mean = json.loads(await visitor.page.locator(".plot").first.get_attribute("data-chart"))["series"][0]
            assert [segment["label"] for segment in mean["segments"]] == ["", label]
            assert await visitor.page.evaluate("[...plots.values()][0].series[1]._paths.gaps.length") == 1
            await visitor.page.locator("#absences summary").click()
            await visitor.page.locator("details.danger summary").first.click()
            await visitor.look("dropout")
            assert "`" not in await visitor.page.locator("main").text_content()
            assert visitor.faults == []
            await visitor.page.close()


@pytest.mark.timeout(600)
async def test_a_tree_job_has_loss_curves_and_importances(open_link, tmp_path):
    async with Cluster(members=2, network="memory") as cluster, dashboard(cluster) as (m1, login, _):
        alice, chinese = (
            await open_link("alice", login.link()),
            await open_link("zh", login.link(), locale="zh-CN", **PHONE),
        )
        id_ = await start_tree_job(cluster, tmp_path / "job.json", ["m1", "m2"])
        await alice.page.goto(f"{alice.address}/jobs/{id_}")
        await until_ended(cluster, id_)
        await chinese.page.goto(alice.page.url)

        await alice.page.get_by_role("rowheader", name=COLUMN).first.wait_for()
        await alice.page.get_by_role("heading", name="Feature importances").wait_for()
        await alice.page.reload()
        values = await legend(alice.page)
        assert list(values) == ["Boosting round", "Training loss", "Held-out loss"]
        assert values["Boosting round"] == str(m1.up.backend.jobs(None)[0]["boosting"]["best_round"])
        await legend(chinese.page)
        for visitor in (alice, chinese):
            await visitor.look("trees")
            assert visitor.faults == []
            await visitor.page.close()
