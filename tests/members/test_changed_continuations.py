"""Jobs that continue with other arguments, code and settings, compared with plain PyTorch."""

import asyncio
import json
from contextlib import AsyncExitStack
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import httpx2
import pytest
import torch
from structlog.testing import capture_logs
from typer.testing import CliRunner

from node.app.authoring.drafts.script import draft_script
from node.app.authoring.files.job_proposal import JobProposal
from node.app.jobs.continuation import continued, continued_options
from node.base.errors import ExplainedError
from node.base.findings.acceptance import FindingError
from node.base.ml.accounting import cost_of
from node.cli.main import lepton
from node.learning.spec.modelfile import open_forest, open_model
from node.ledger.protocol import LATEST
from node.testing.cluster import Cluster
from tests.members.test_figures import shown
from tests.members.test_http_api import Person
from tests.members.test_person_budgets import ID, RECIPE, ROWS
from tests.members.test_scripts import SETTINGS, WAIT_S, finished, outputs
from tests.members.test_web import dashboard
from tests.tools.sharing import PURPOSE, add_rows
from tests.tools.tree_jobs import trained_locally, tree_job, tree_members

pytestmark = [pytest.mark.tier("release"), pytest.mark.usefixtures("forked_programs")]

SCRIPT = """\
import argparse
import lepton, torch

parser = argparse.ArgumentParser()
parser.add_argument("--data")
parser.add_argument("--lr", type=float)
parser.add_argument("--width", type=int, default=2)
options = parser.parse_args()
open(options.data).close()
assert open("scale.txt").read() == "1"
model = torch.nn.Linear(1, options.width)
optimizer = torch.optim.Adam(model.parameters(), lr=options.lr)
scheduler = torch.optim.lr_scheduler.CosineAnnealingLR(optimizer, lepton.total_rounds(3))
stream = iter(range(100))
for epoch in lepton.rounds(model, examples=10, default=3, keep=[optimizer, scheduler]):
    with open("batches", "a") as file:
        print(*lepton.batches(stream, steps_per_round=1), file=file)
    optimizer.zero_grad()
    model(torch.ones(1)).sum().backward()
    optimizer.step()
    with open("rates", "a") as file:
        print(optimizer.param_groups[0]["lr"], int(optimizer.state[model.weight]["step"]), file=file)
    scheduler.step()
"""


def cosine(rate, rounds):
    optimizer = torch.optim.Adam([torch.zeros(1, requires_grad=True)], lr=rate)
    scheduler, rates = torch.optim.lr_scheduler.CosineAnnealingLR(optimizer, rounds), []
    for _ in range(rounds):
        rates.append(optimizer.param_groups[0]["lr"])
        optimizer.step()
        scheduler.step()
    return pytest.approx(rates[-2:])


def logged(member, job):
    """The rate and the optimizer's step in each round."""
    lines = [line.split() for line in (outputs(member, job) / "rates").read_text().splitlines()]
    return [float(rate) for rate, _ in lines], [int(step) for _, step in lines]


async def draft(tmp_path):
    (script := tmp_path / "train.py").write_text(SCRIPT)
    (data := tmp_path / "rows.txt").write_text("rows")
    (extra := tmp_path / "scale.txt").write_text("1")
    arguments = ["--data", str(data), "--lr", "0.1"]
    await asyncio.to_thread(draft_script, script, tmp_path / "job.toml", data, arguments, files=[extra])
    return script, data


async def run(cluster, clients, job, accept=()):
    await cluster.until_height(job.height)
    for org, client in clients.items():
        (own := cluster[org].folder.root / "own").write_text("rows")
        await client.jobs.approve(job.id, own, accept=accept)
    await finished(cluster, job)
    return job


async def command(cluster, job, *options):
    """Continue the job for two rounds in the command line."""
    words = ["--dir", cluster["m1"].folder.root, "job", "continue", job.id, "--rounds", 2, "--json", *options]
    result = await asyncio.to_thread(CliRunner().invoke, lepton, [*map(str, words)], catch_exceptions=False)
    assert result.exit_code == 0, result.output
    assert "has no effect" not in result.output
    # The member's log is in the same output.
    (id_,) = [one["id"] for one in cluster["m1"].up.backend.jobs(None) if one["state"] == "proposed"]
    return SimpleNamespace(id=id_, transaction=bytes.fromhex(id_), height=cluster["m1"].height)


@pytest.mark.tier("ci")
async def test_a_script_continues_with_a_new_rate_and_a_new_or_resumed_schedule(tmp_path):
    _, data = await draft(tmp_path)

    async with Cluster(1, network="memory", settings=SETTINGS) as cluster, cluster["m1"].connect(say=print) as client:
        jobs, clients = client.jobs, {"m1": client}
        first = await run(cluster, clients, await jobs.propose(tmp_path / "job.toml"))
        with pytest.raises(ExplainedError, match=r"`weight` .*\[5, 1\].*\[2, 1\]"):
            await jobs.continue_from(first.id, arguments=["--width", "5"], data=data)
        with pytest.raises(FindingError, match="--accept model-untried"):
            await jobs.continue_from(first.id, arguments=["--width", "5"])
        assert len(await jobs.list()) == 1
        second = await run(cluster, clients, await command(cluster, first, "--data", data, "--", "--lr", "0.4"))
        third = await run(cluster, clients, await command(cluster, second, "--resume-schedule", "--set", "name=Third"))
        before, after = await jobs.get(first.id), await jobs.get(second.id)

        assert logged(cluster["m1"], second) == (cosine(0.4, 2), [4, 5])
        assert logged(cluster["m1"], third) == (cosine(0.4, 4), [6, 7])
        assert (outputs(cluster["m1"], second) / "batches").read_text().split() == ["3", "4"]
        assert (outputs(cluster["m1"], third) / "batches").read_text().split() == ["5", "6"]
        assert (await jobs.get(third.id))["name"] == "Third"
        assert after["recipe"]["start"]["sha256"] == before["model"]
        assert after["recipe"]["model"]["sha256"] == before["recipe"]["model"]["sha256"]


async def test_another_member_continues_with_new_code_and_the_same_files(tmp_path):
    script, data = await draft(tmp_path)

    async with Cluster(2, network="memory", settings=SETTINGS) as cluster, AsyncExitStack() as stack:
        clients = {org: await stack.enter_async_context(cluster[org].connect(say=print)) for org in ("m1", "m2")}
        first = await clients["m1"].jobs.propose(tmp_path / "job.toml")
        await cluster.until_height(first.height)
        await clients["m2"].programs.allow(first.id)
        await run(cluster, clients, first)
        (tmp_path / "scale.txt").unlink()
        jobs = clients["m2"].jobs
        same = await jobs.get((await jobs.continue_from(first.id, script=script, data=data)).id)
        await jobs.withdraw(same["id"])
        script.write_text(SCRIPT.replace("Linear(1, options.width)", "Linear(1, options.width, bias=False)"))
        with pytest.raises(ExplainedError, match=r"`bias` is absent.*\[2\] in the starting model"):
            await jobs.continue_from(first.id, script=script, data=data)
        script.write_text(SCRIPT.replace("lr=options.lr", "lr=2 * options.lr").replace("optimizer, scheduler]", "]"))
        second = await jobs.continue_from(first.id, rounds=2, script=script, data=data, arguments=["--lr", "0.3"])
        await cluster.until_height(second.height)
        await clients["m1"].programs.allow(second.id)
        await run(cluster, clients, second, accept=["new-code-reads-state"])
        before, after = await jobs.get(first.id), await jobs.get(second.id)

        for member in cluster.running:
            assert logged(member, second)[0] == cosine(0.6, 2)
        assert same["recipe"]["model"] == before["recipe"]["model"]
        assert after["recipe"]["model"]["files"] == before["recipe"]["model"]["files"]
        assert after["recipe"]["start"]["sha256"] == before["model"]


async def done(cluster, job):
    def is_done():
        details = shown(cluster["m1"], job.transaction)
        return details["state"] == "done" and details["model_path"]

    await cluster.until(is_done, WAIT_S)


def table_job(tmp_path, model, **fields):
    job = {"name": "Visits", "purpose": PURPOSE, "rounds": 1, "recipe": RECIPE | {"model": model}} | fields
    (file := tmp_path / "job.json").write_text(json.dumps(job))
    return file


async def test_a_changed_continuation_cannot_evade_the_privacy_budget(tmp_path):
    file = table_job(tmp_path, {"kind": "logistic"}, privacy={"epsilon": 4, "unit": ID})

    async with Cluster(1, network="memory") as cluster, cluster["m1"].connect(say=print) as client:
        await add_rows(cluster, "m1/visits", ROWS, tmp_path)
        await client.privacy.set_budget("visits", epsilon=6.5, unit=ID)

        async def train(job):
            await client.jobs.approve(job.id, data_set="visits")
            await done(cluster, job)
            return job, (await client.privacy.show())[0]["spent_epsilon"]

        first, once = await train(await client.jobs.propose(file))
        second, twice = await train(await client.jobs.continue_from(first.id, settings=["recipe.seed=1"]))
        for settings in ({"recipe.training.learning_rate": 0.5}, {"privacy.epsilon": 5}, {"privacy": None}):
            third = await client.jobs.continue_from(second.id, settings=settings)
            with pytest.raises(ExplainedError, match="budget"):
                await client.jobs.approve(third.id, data_set="visits", accept=["protection-weakened"])

        assert once == 4
        assert 5.5 < twice == (await client.privacy.show())[0]["spent_epsilon"]


PRIVATE_SCRIPT = """\
import lepton, torch

open(lepton.data_path()).close()
rows = torch.utils.data.TensorDataset(torch.ones(200, 1))
model = torch.nn.Linear(1, 1)
optimizer = torch.optim.SGD(model.parameters(), 0.3)
train = lepton.private(model, optimizer, rows, lambda model, batch: model(batch[0]).square().mean())
for epoch in lepton.rounds(model, examples=len(rows)):
    train()
"""


async def test_a_private_script_pays_for_a_continuation_with_new_code_and_another_epsilon(tmp_path):
    (script := tmp_path / "train.py").write_text(PRIVATE_SCRIPT)
    (data := tmp_path / "rows.txt").write_text("rows")
    await asyncio.to_thread(draft_script, script, tmp_path / "job.toml", data, [], epsilon=4)

    async with Cluster(1, network="memory", settings=SETTINGS) as cluster, cluster["m1"].connect(say=print) as client:
        await add_rows(cluster, "m1/visits", ROWS, tmp_path)
        await client.privacy.set_budget("visits", epsilon=8)

        async def train(job):
            await client.jobs.approve(job.id, data_set="visits")
            await finished(cluster, job)
            return job

        first = await train(await client.jobs.propose(tmp_path / "job.toml"))
        script.write_text(PRIVATE_SCRIPT.replace("0.3", "0.1"))
        settings = {"privacy.epsilon": 2}
        await train(await client.jobs.continue_from(first.id, rounds=2, script=script, data=data, settings=settings))
        (budget,) = await client.privacy.show()

    assert budget["spent"] == cost_of(4) + cost_of(2)


async def test_a_tree_job_continues_with_deeper_trees_and_another_rate(tmp_path):
    async with tree_members(tmp_path, 1) as network:
        jobs = network.clients["m1"].jobs
        first = await network.run(tree_job(rounds=2, held_out=False))
        settings = {"recipe.model.max_depth": 3, "recipe.model.learning_rate": 0.05}
        outcome = await jobs.continue_from(first["id"], rounds=1, settings=settings)
        await network.approve(outcome.id)
        second = await network.ended(outcome.id)
        start, model = (Path(job["model_path"]).read_bytes() for job in (first, second))  # noqa: ASYNC240

        assert (second["recipe"]["model"]["max_depth"], second["recipe"]["model"]["learning_rate"]) == (3, 0.05)
        assert open_model(model)[1] == trained_locally(model, list(network.files.values()), start)
        assert open_forest(model)[1].rounds == 3


PROGRAM = """\
from torch import nn

def build_model(config):
    return nn.Sequential(nn.Linear(config["inputs"], config["width"]), nn.Tanh(), nn.Linear(config["width"], 1))
"""


@pytest.mark.parametrize(
    ("model", "table", "value", "tensor"),
    [
        ({"kind": "mlp", "hidden": [4]}, "hidden", [6], "`layers.0.bias` has shape [6]"),
        ({"kind": "program", "source": PROGRAM, "config": {"width": 4}}, "config", {"width": 6}, "`0.bias` has shape"),
    ],
)
async def test_the_proposer_and_the_members_name_a_tensor_that_does_not_fit(tmp_path, model, table, value, tensor):
    async with Cluster(1, network="memory", settings=SETTINGS) as cluster, cluster["m1"].connect(say=print) as client:
        member = cluster["m1"]
        (member.folder.root / "rows.csv").write_text(ROWS)
        first = await client.jobs.propose(table_job(tmp_path, model))
        await client.jobs.approve(first.id, "rows.csv")
        await done(cluster, first)
        settings = {"recipe.model.config.width": 6} if table == "config" else {f"recipe.model.{table}": value}
        with pytest.raises(ExplainedError) as refusal:
            await client.jobs.continue_from(first.id, settings=settings)
        # This proposer skips its checks.
        parent = await client.jobs.get(first.id)
        terms = continued(parent, member.folder, 1)
        recipe = json.loads(terms.recipe)
        recipe["model"][table] = value
        forged = JobProposal(replace(terms, recipe=json.dumps(recipe).encode()), continued_options(parent))
        id_ = (await client._session.send("training", *forged.call(LATEST))).transaction
        with capture_logs() as logs:
            await client.jobs.approve(id_.hex(), "rows.csv")
            await cluster.until(lambda: shown(member, id_)["state"] == "failed", WAIT_S)

        assert tensor in str(refusal.value)
        assert any(tensor in line.get("note", "") for line in logs)
        assert not shown(member, id_)["model_round"]


async def test_a_program_continues_with_new_code_and_a_server_runs_none_for_its_client(tmp_path):
    file = table_job(tmp_path, {"kind": "program", "source": PROGRAM, "config": {"width": 4}})
    (program := tmp_path / "model.py").write_text(PROGRAM.replace("Tanh", "ReLU"))

    async with (
        Cluster(1, network="memory", settings=SETTINGS) as cluster,
        cluster["m1"].connect(say=print) as client,
        dashboard(cluster) as (member, login, browser),
        httpx2.AsyncClient(base_url=login.address, timeout=60, trust_env=False) as http,
    ):
        (member.folder.root / "rows.csv").write_text(ROWS)
        first = await client.jobs.propose(file)
        await client.jobs.approve(first.id, "rows.csv")
        await done(cluster, first)
        second = await client.jobs.continue_from(first.id, program=program)
        await client.jobs.approve(second.id, "rows.csv")
        await done(cluster, second)
        person = Person(http, member, "ana", "admin")
        remote = await person.call("jobs.continue_from", job=first.id, settings={"recipe.training.momentum": 0.5})
        _, _, untried = await person.error("jobs.continue_from", job=first.id, settings=["recipe.model.config.x=1"])
        _, _, named = await person.error("jobs.continue_from", job=first.id, settings={"recipe.model.file": "a.py"})
        _, _, page = await browser.open(f"/jobs/{first.id}")
        form = {"job": first.id, "settings[lines]": "name=Again\nrecipe.seed=3", "resume_schedule": "true"}
        await browser.confirm("/do/jobs.continue_from", form)
        newest = await client.jobs.get((await client.jobs.list())[0]["id"])

        assert "ReLU" in (await client.jobs.get(second.id))["recipe"]["model"]["source"]
        assert (await client.jobs.get(remote["id"]))["recipe"]["training"]["momentum"] == 0.5
        assert "only running the program shows that" in untried
        assert "cannot change `recipe.model.file`" in named
        assert (newest["name"], newest["recipe"]["seed"]) == ("Again", 3)
        assert newest["recipe"]["start"]["schedule_rounds"] == (await client.jobs.get(first.id))["model_round"]
        assert all(f'name="{name}"' in page for name in form)
