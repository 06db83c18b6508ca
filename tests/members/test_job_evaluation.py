"""`lepton job evaluate`: a finished model is scored at other members, who send nothing but their scores."""

import asyncio
import json
import mmap
from contextlib import AsyncExitStack
from dataclasses import replace

import httpx2
import numpy as np
import pytest
import safetensors.numpy

from node.api import InvalidArgument, Member
from node.app.consent.entries.job_permits import why_not_sent
from node.base.buffers import storage
from node.base.codec import decode
from node.core.permits import Output, Refusal
from node.core.permits.egress import NO_LIMITS
from node.core.permits.slots import InputSlot
from node.core.permits.status import USABLE
from node.edge.rpc import DaemonRefused
from node.engine.training.algorithms.evaluation import ModelEvaluation
from node.engine.training.models import Models
from node.engine.training.requests import ModelRequest
from node.learning.spec.modelfile import open_model
from node.learning.spec.recipe import canonical_json
from node.ledger.contracts import training
from node.ledger.contracts.contract import view
from node.ledger.contracts.training.options import ProposeJob
from node.ledger.contracts.training.types import Proposed
from node.ledger.errors import Unprovable
from node.testing.cluster import Cluster
from tests.members.test_figures import RECIPE, write_rows
from tests.members.test_http_api import Person
from tests.members.test_web import approve_job, dashboard
from tests.tools.evaluated_script import expected_scores, trained_script, write_examples
from tests.tools.forgery import forging, refusal
from tests.tools.remote_user import command
from tests.tools.tree_jobs import HEADER, tree_job, tree_rows

pytestmark = pytest.mark.usefixtures("forked_programs")

ROWS = {"m1": 300, "m2": 200, "m3": 100, "m4": 20}
JOB = {"name": "Illness", "purpose": "tests", "rounds": 2, "recipe": RECIPE}


async def ended(client, job):
    async for details, _ in client.jobs.watch(job):
        last = details
    return last


async def train(client, folder, job=JOB):
    """The id of a job that m1 has trained alone."""
    (file := folder / "job.json").write_text(json.dumps(job))
    trained = (await client.jobs.propose(file, participants=["m1"])).id
    await client.jobs.approve(trained, "rows.csv")
    assert (await ended(client, trained))["model_path"]
    return trained


def job_view(member, job):
    return training.job(view(member.up.store.state, training.CONTRACT), bytes.fromhex(job))


def write_distinct_ages(member, count):
    """Equal inputs can get predictions that differ in the last bit, so ties would make the AUC depend on the CPU."""
    random = np.random.default_rng(count)
    ages = random.choice(np.arange(200, 800), count, replace=False) / 10
    lines = [f"{number},{age},{int(age + random.normal(0, 10) > 50)}" for number, age in enumerate(ages)]
    member.folder.root.joinpath("rows.csv").write_text("\n".join(["number,age,ill", *lines]))


def logistic_scores(model, member):
    """The accuracy and AUC on all of a member's rows, in NumPy."""
    scaling = json.loads(open_model(model)[0])["numeric"]["age"]
    tensors = safetensors.numpy.load(model)
    _, ages, labels = np.loadtxt(member.folder.root / "rows.csv", delimiter=",", skiprows=1).T
    logits = (ages - scaling["mean"]) / scaling["scale"] * tensors["layers.0.weight"][0, 0] + tensors["layers.0.bias"][
        0
    ]
    margins = logits[labels == 1, None] - logits[labels == 0]
    return {"accuracy": np.mean((logits > 0) == labels), "auc": np.mean((margins > 0) + (margins == 0) / 2)}


async def test_a_model_is_scored_at_members_that_did_not_train_it(tmp_path):
    async with Cluster(4, network="memory") as cluster, AsyncExitStack() as stack:
        clients = {member.org: await stack.enter_async_context(member.connect(say=print)) for member in cluster.running}
        for member in cluster.running:
            write_distinct_ages(member, ROWS[member.org])
        proposer = clients["m1"]
        trained = await train(proposer, tmp_path)
        model = (await proposer.models.file(trained)).read_bytes()

        alone = (await proposer.jobs.evaluate(trained, ["m4"])).id
        pooled = (await proposer.jobs.evaluate(trained, ["m2", "m3", "m4"], metrics=["accuracy", "auc"])).id
        await cluster.until_height(cluster["m1"].height)
        with pytest.raises(DaemonRefused, match="--accept few-examples-scored"):
            await clients["m4"].jobs.approve(alone, "rows.csv")
        options = ("--yes", "--data", "rows.csv", "--accept", "few-examples-scored")
        approval = await command("--dir", cluster["m4"].folder.root, "job", "approve", alone, *options)
        for org in ("m2", "m3", "m4"):
            await clients[org].jobs.approve(pooled, "rows.csv")
        single, several = await ended(proposer, alone), await ended(proposer, pooled)
        watched = await command("--dir", cluster["m2"].folder.root, "job", "watch", pooled)

        expected = {org: logistic_scores(model, cluster[org]) for org in ROWS}
        for name in ("accuracy", "auc"):
            mean = np.average([expected[org][name] for org in ("m2", "m3", "m4")], weights=[200, 100, 20])
            assert several["evaluation"]["mean_scores"][name] == {"mean": pytest.approx(mean), "examples": 320}
            own = {"mean": pytest.approx(expected["m4"][name]), "examples": 20}
            assert single["evaluation"]["mean_scores"][name] == own
        assert "Your own score will be visible to m1, m4" in " ".join(approval.split())
        assert "rests on fewer than 50 examples (20)" in " ".join(approval.split())
        assert "Your own score is masked" in several["protections"]["secure"]
        assert several["aggregation"]["secure"]
        assert "weighted mean" in watched
        assert (single["model"], single["figures"], await proposer.models.list(alone)) == (None, [], [])

        # A member that neither asked nor took part gets neither the scores nor the model.
        done = job_view(cluster["m4"], alone)
        assert (await clients["m2"].jobs.get(alone))["evaluation"]["mean_scores"] is None
        assert await refusal(cluster["m4"], "m2", ModelRequest(done.id, 1, done.model))
        start = bytes.fromhex(single["evaluation"]["model"])
        assert await refusal(cluster["m1"], "m2", ModelRequest(done.id, 0, start))
        with pytest.raises(InvalidArgument, match="is an evaluation"):
            await proposer.jobs.continue_from(alone)
        with pytest.raises(InvalidArgument, match="is an evaluation"):
            await proposer.models.predict(alone, "rows.csv")
        with pytest.raises(Unprovable, match="is an evaluation"):
            await proposer.model_cards.create(alone)


@pytest.mark.tier("release")
async def test_a_large_model_is_trained_and_scored_from_mapped_files(tmp_path, monkeypatch):
    monkeypatch.setattr(storage, "MEMORY_MODEL_BYTES_MAX", 0)
    contribute, bodies = ModelEvaluation.contribute, []

    def recording(algorithm, state, *rest):
        bodies.append(type(memoryview(state.body).obj))
        return contribute(algorithm, state, *rest)

    async def base_as_after_a_restart(models, *rest, base=Models.base):
        await base(models, *rest)
        models.latest.clear()
        return await base(models, *rest)

    monkeypatch.setattr(ModelEvaluation, "contribute", recording)
    monkeypatch.setattr(Models, "base", base_as_after_a_restart)
    async with Cluster(2, network="memory") as cluster, AsyncExitStack() as stack:
        proposer, site = [await stack.enter_async_context(member.connect(say=print)) for member in cluster.running]
        for member in cluster.running:
            write_distinct_ages(member, ROWS[member.org])
        trained = await train(proposer, tmp_path)

        job = (await proposer.jobs.evaluate(trained, ["m2"])).id
        await cluster.until_height(cluster["m1"].height)
        await site.jobs.approve(job, "rows.csv")
        scores = (await ended(proposer, job))["evaluation"]["mean_scores"]

        expected = logistic_scores((await proposer.models.file(trained)).read_bytes(), cluster["m2"])
        assert scores["auc"]["mean"] == pytest.approx(expected["auc"])
        assert set(bodies) == {mmap.mmap}


@pytest.mark.tier("release")
async def test_a_script_is_scored_from_its_model_file(tmp_path):
    model = await asyncio.to_thread(trained_script, tmp_path)
    async with Cluster(2, network="memory", settings={"learning": {"unconfined": True}}) as cluster:
        async with AsyncExitStack() as stack:
            proposer, site = [await stack.enter_async_context(member.connect(say=print)) for member in cluster.running]
            data = write_examples(cluster["m2"].folder.root / "own.pt", 20, seed=5)

            job = (await proposer.jobs.evaluate(model, ["m2"], metrics=["loss", "mae", "absent"])).id
            await cluster.until_height(cluster["m1"].height)
            await site.programs.allow(job)
            await site.jobs.approve(job, data, accept=["few-examples-scored"])
            result = await ended(proposer, job)

        scores = {name: score["mean"] for name, score in result["evaluation"]["mean_scores"].items()}
        assert scores.pop("absent") is None
        assert scores == pytest.approx(expected_scores(model, data), rel=1e-4)
        assert result["rows"] == {"m2": 20}
        assert not list(cluster["m2"].folder.outputs.rglob("trained"))


async def test_a_forged_ledger_cannot_turn_an_approved_evaluation_into_training(tmp_path):
    async with Cluster(2, network="memory") as cluster, AsyncExitStack() as stack:
        proposer, site = [await stack.enter_async_context(member.connect(say=print)) for member in cluster.running]
        owner = cluster["m2"]
        for member in cluster.running:
            write_rows(member, 100)
        job = (await proposer.jobs.evaluate(await train(proposer, tmp_path), ["m1", "m2"])).id
        await cluster.until_height(cluster["m1"].height)
        await site.jobs.approve(job, "rows.csv")
        approved = job_view(owner, job)

        def why_not(shown):
            return why_not_sent(owner.up.journal.read(), NO_LIMITS, shown, Output.INPUT, USABLE, 0)

        assert why_not(replace(approved, length=90)) is None
        assert why_not(replace(approved, length=91)) is Refusal.OTHER_TERMS

        with forging(cluster, "m1") as forger:
            recipe = json.loads(approved.terms.recipe)
            del recipe["evaluation"]
            terms = replace(approved.terms, recipe=canonical_json(recipe))
            await forger.change(f"training/proposed/{job}", Proposed, terms=terms)
            await forger.write({f"training/terms/{job}": None})
            await forger.call("m1", "training", "approve", training.Approve(approved.id, bytes(32), 100))

        def errors():
            status = owner.up.backend.status()
            return [status["failing_jobs"].get(job), status["trouble"]]

        await cluster.until(lambda: any("terms" in (error or "") for error in errors()))
        assert not job_view(owner, job).exact
        assert [owner.up.journal.read().release(InputSlot(approved.id, number).key) for number in (0, 1)] == [
            None,
            None,
        ]


async def test_a_forged_minimum_is_refused_because_it_would_weaken_the_masks(tmp_path):
    async with Cluster(3, network="memory") as cluster, AsyncExitStack() as stack:
        proposer, site, _ = [await stack.enter_async_context(member.connect(say=print)) for member in cluster.running]
        for member in cluster.running:
            write_rows(member, 100)
        job = (await proposer.jobs.evaluate(await train(proposer, tmp_path), ["m1", "m2", "m3"])).id
        proposed = job_view(cluster["m1"], job).terms
        honest = ProposeJob(proposed, training.named_terms(training.exact_options(3)))
        forgeries = {
            "minimum must be its number of participants": replace(proposed, minimum=2),
            "only among 3 or more": replace(proposed, participants=("m1", "m2"), minimum=2),
        }

        for reason, terms in forgeries.items():
            with forging(cluster, "m1") as forger:
                # The member never sees the honest terms under this id.
                id_, state = forger.run("m1", "training", "propose-job", honest)
                entries = forger.entries("training", state=state)
                key = f"training/proposed/{id_.hex()}"
                entries[key] = replace(decode(Proposed, entries[key]), terms=terms)
                await forger.reset(entries, "training")

            assert job_view(cluster["m2"], id_.hex()).aggregation.secure
            with pytest.raises(DaemonRefused, match=reason):
                await site.jobs.approve(id_.hex(), "rows.csv")


async def test_k_min_applies_to_an_evaluation_that_was_approved_earlier(tmp_path):
    async with Cluster(2, network="memory") as cluster, AsyncExitStack() as stack:
        proposer, site = [await stack.enter_async_context(member.connect(say=print)) for member in cluster.running]
        for member in cluster.running:
            write_rows(member, 100)
        job = (await proposer.jobs.evaluate(await train(proposer, tmp_path), ["m1", "m2"])).id
        await cluster.until_height(cluster["m1"].height)
        await site.jobs.approve(job, "rows.csv")

        await cluster.kill("m2")
        cluster._settings["egress"] = {"k_min": 101}
        await cluster.restart("m2")
        owner = cluster["m2"]
        await proposer.jobs.approve(job, "rows.csv")

        await cluster.until(lambda: "egress.k_min is 101" in owner.up.backend.status()["failing_jobs"].get(job, ""))
        assert owner.up.journal.read().release(InputSlot(bytes.fromhex(job), 1).key) is None


@pytest.mark.tier("release")
async def test_trees_are_evaluated_through_the_dashboard_and_the_http_api(tmp_path):
    settings = {"egress": {"k_min": 30, "allow_trees": True}}
    async with (
        Cluster(2, network="memory", settings=settings) as cluster,
        dashboard(cluster) as (member, login, browser),
        Member(member.folder.root) as client,
        httpx2.AsyncClient(base_url=login.address, timeout=60, trust_env=False) as http,
    ):
        for name, seed, count in (("rows", 0, 300), ("few", 1, 20), ("new", 2, 80)):
            (member.folder.root / f"{name}.csv").write_text(HEADER + tree_rows(seed, count))
        trained = await train(client, tmp_path, tree_job(rounds=2))
        analyst, admin = Person(http, member, "ana", "analyst"), Person(http, member, "adam", "admin")

        assert (await analyst.error("jobs.evaluate", model=trained, participants=["m1"]))[0] == 403
        job = (await admin.call("jobs.evaluate", model=trained, participants=["m1"]))["id"]
        _, _, pending = await browser.open(f"/jobs/{job}")
        with pytest.raises(DaemonRefused, match=r"egress\.k_min is 30"):
            await client.jobs.approve(job, "few.csv")
        (member.folder.root / "data").mkdir(exist_ok=True)
        (member.folder.root / "new.csv").rename(member.folder.root / "data/new.csv")
        await approve_job(browser, {"job": job, "data": "data/new.csv"})
        await ended(client, job)
        _, _, page = await browser.open(f"/jobs/{job}")

        scores = (await admin.call("jobs.get", job=job))["evaluation"]["mean_scores"]
        report = await client.models.evaluate(trained, "data/new.csv")
        assert scores["auc"] == {"mean": pytest.approx(report.metrics["auc"].value), "examples": 80}
        assert (await analyst.call("jobs.get", job=job))["evaluation"]["mean_scores"] is None
        assert "The model was also trained at m1" in pending
        assert "histograms" not in pending
        # One participant's score is not called a mean.
        assert '<th>Metric</th><th class="n">Score</th>' in page
        assert "/do/jobs.evaluate" in (await browser.open(f"/jobs/{trained}"))[2]
        assert [(await browser.open(path))[0] for path in ("/", "/jobs")] == [200, 200]
