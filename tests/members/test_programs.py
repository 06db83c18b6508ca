"""Members train a program together: the proposer's first parameters reach all, and each runs only what it allowed."""

import asyncio
import json
import random
from pathlib import Path

import pytest

from node.api import InvalidArgument
from node.app.authoring.files.job_proposal import JobProposal
from node.app.jobs.continuation import continued
from node.app.jobs.proposal import ready_to_propose
from node.app.tasks.allowlist import Programs
from node.edge.rpc import OperatorRefusal
from node.edge.rpc.actor import Actor, acting_as
from node.engine.training.starts import STARTS, start_path
from node.learning.evaluation.predict import judge
from node.learning.program.catalog import builtin_programs
from node.learning.spec.job import JobSpec
from node.learning.spec.modelfile import open_model
from node.learning.spec.preprocessing import read_preprocessing
from node.learning.spec.recipe import FILES_VARIABLE
from node.learning.training.model import load
from node.ledger.contracts.training import JobOptions, JobTerms
from node.ledger.protocol import LATEST
from node.testing.cluster import Cluster
from tests.tools.unmasked import approve_unmasked

ROUNDS = 4


def terms(source):
    recipe = {
        "label": "ill",
        "columns": [{"kind": "numeric", "name": "a"}, {"kind": "numeric", "name": "b"}],
        "model": {"kind": "program", "source": source},
        "training": {"epochs": 5, "batch_rows": 32, "optimiser": "adam", "learning_rate": 0.01},
        "seed": 0,
        "reproducible": True,
    }
    return JobTerms("Illness", "tests", (), ROUNDS, 2, json.dumps(recipe).encode())


def write_rows(member):
    """Only both columns together tell the label."""
    chance = random.Random(member.org)
    rows = [(chance.gauss(0, 1), chance.gauss(0, 1)) for _ in range(300)]
    path = member.folder.root / "rows.csv"
    path.write_text("a,b,ill\n" + "".join(f"{a},{b},{int(a * b > 0)}\n" for a, b in rows))
    return path


async def submit(cluster, terms):
    return await cluster["m1"].submit("training", *JobProposal(terms, JobOptions()).call(LATEST))


async def proposed(cluster, source):
    ready = await asyncio.to_thread(ready_to_propose, terms(source), cluster["m1"].folder)
    record = await submit(cluster, ready)
    await cluster.until_height(record.height)
    return record.receipt.transaction


def seen(cluster, job):
    """The job as each member sees it."""
    return [member.up.backend.jobs(job)[0] for member in cluster.running]


@pytest.mark.tier("release")
async def test_a_program_is_trained_together_and_another_job_goes_on_from_it(monkeypatch):
    async with Cluster(members=3, network="memory") as cluster:
        job = await proposed(cluster, builtin_programs()["perceptron"])
        paths = [write_rows(member) for member in cluster.running]
        for member in cluster.running:
            outcome = await approve_unmasked(member, job)
            assert outcome.accepted, outcome.reason
        await cluster.until(lambda: {one["state"] for one in seen(cluster, job)} == {"done"}, 60)
        await cluster.until(lambda: all(one["model_path"] for one in seen(cluster, job)))

        found = seen(cluster, job)
        assert len({one["model"] for one in found}) == 1
        monkeypatch.setenv(FILES_VARIABLE, str(cluster["m1"].folder.root))
        model = await asyncio.to_thread(Path(found[0]["model_path"]).read_bytes)
        reached = judge(model, paths).auc
        assert reached > 0.9

        terms = continued(found[0], cluster["m1"].folder, 1)
        record = await submit(cluster, terms)
        await cluster.until_height(record.height)
        again = record.receipt.transaction
        for member in cluster.running:
            assert (await approve_unmasked(member, again)).accepted
        await cluster.until(lambda: {one["state"] for one in seen(cluster, again)} == {"done"}, 60)
        await cluster.until(lambda: seen(cluster, again)[0]["model_path"])
        model = await asyncio.to_thread(Path(seen(cluster, again)[0]["model_path"]).read_bytes)
        assert judge(model, paths).auc > reached - 0.01
        starts = [member.folder.models / STARTS for member in cluster.running]
        await cluster.until(lambda: not any(path for folder in starts for path in folder.glob("*")))


async def test_a_member_runs_no_program_that_its_operator_did_not_allow():
    source = builtin_programs()["perceptron"] + "# changed\n"
    async with Cluster(members=2, network="memory") as cluster:
        record = await submit(cluster, terms(source))
        await cluster.until_height(record.height)
        other = cluster["m2"]
        write_rows(other)

        with pytest.raises(OperatorRefusal, match=f"lepton program allow {record.receipt.transaction.hex()[:16]}"):
            await other.up.backend.approve(record.receipt.transaction, "rows.csv", "", b"")

        program = JobSpec.lenient(terms(source).recipe).program
        Programs(other.folder).allow(program)
        Programs(other.folder).require_allowed(terms(source).recipe, "")


BATCHNORM_FIRST = """
from torch import nn

def build_model(config):
    return nn.Sequential(nn.BatchNorm1d(config["inputs"]), nn.Linear(config["inputs"], config["outputs"]))
"""


@pytest.mark.tier("release")
@pytest.mark.usefixtures("forked_programs")
async def test_batchnorm_statistics_include_the_spread_between_members(monkeypatch, tmp_path):
    """Column b is empty at m2, so its missing-value indicator is constant at each member but varies between them."""
    async with Cluster(members=2, network="memory", settings={"learning": {"unconfined": True}}) as cluster:
        # Proposing is a client's work, which reads its settings from the file.
        settings = f'org = "m1"\nlisten = "{cluster["m1"].listen}"\n[learning]\nunconfined = true\n'
        cluster["m1"].folder.settings.write_text(settings)
        job = await proposed(cluster, BATCHNORM_FIRST)
        paths = [member.folder.root / "rows.csv" for member in cluster.running]
        for member, path in zip(cluster.running, paths, strict=True):
            source = random.Random(member.org)
            rows = [(source.gauss(0, 1), source.gauss(0, 1) if member.org == "m1" else "") for _ in range(300)]
            path.write_text("a,b,ill\n" + "".join(f"{a},{b},{int(a > 0)}\n" for a, b in rows))
            Programs(member.folder).allow(JobSpec.lenient(terms(BATCHNORM_FIRST).recipe).program)
            assert (await member.up.backend.approve(job, "rows.csv", "", b"")).accepted
        await cluster.until(lambda: {one["state"] for one in seen(cluster, job)} == {"done"}, 60)
        await cluster.until(lambda: all(one["model_path"] for one in seen(cluster, job)))
        files = {await asyncio.to_thread(Path(one["model_path"]).read_bytes) for one in seen(cluster, job)}

        (model,) = files
        monkeypatch.setenv(FILES_VARIABLE, str(tmp_path))
        preparation, parameters = open_model(model)
        norm = load(read_preprocessing(preparation), parameters)[0]
        assert (norm.running_mean[3].item(), norm.running_var[3].item()) == pytest.approx((0.5, 0.25), abs=1e-3)
        assert judge(model, paths).accuracy > 0.9


@pytest.mark.tier("release")
async def test_a_withdrawn_program_runs_when_an_admin_proposes_it_again():
    source = builtin_programs()["perceptron"] + "\n# Not built in.\n"
    async with Cluster(members=2, network="memory") as cluster:
        m1, first = cluster["m1"], await proposed(cluster, source)
        await cluster.until(start_path(m1.folder.models, first).exists)
        await m1.client.jobs.withdraw(first.hex())
        await cluster.until(lambda: not list((m1.folder.models / STARTS).glob("*.safetensors")))
        program = JobSpec.parse(terms(source).recipe).program
        with acting_as(Actor("ann", "dashboard")), pytest.raises(InvalidArgument, match="only an admin"):
            await m1.client.jobs.propose_again(first.hex())
        Programs(m1.folder).forbid(program.digest)
        with pytest.raises(InvalidArgument, match="not allowed here"):
            await m1.client.jobs.propose_again(first.hex())

        for member in cluster.running:
            Programs(member.folder).allow(program)
        again = await m1.client.jobs.propose_again(first.hex())
        await cluster.until_height(again.height)
        job = bytes.fromhex(again.id)
        for member in cluster.running:
            write_rows(member)
            assert (await approve_unmasked(member, job)).accepted
        await cluster.until(lambda: {one["state"] for one in seen(cluster, job)} == {"done"}, 120)

        assert seen(cluster, job)[0]["recipe"] == seen(cluster, first)[0]["recipe"]
