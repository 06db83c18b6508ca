"""An approver sees what a continuation changes, and its daemon enforces that, even if the proposal is hand-made."""

import asyncio
import json
from dataclasses import replace
from pathlib import Path

import pytest
from typer.testing import CliRunner

from node.api import DaemonRefused
from node.app.authoring.drafts.script import draft_script
from node.app.authoring.files.job_proposal import JobProposal
from node.app.jobs.options import options_from_json
from node.cli.main import lepton
from node.edge.rpc import OperatorRefusal
from node.engine.training.starts import stage_start
from node.learning.spec.modelfile import start_of
from node.ledger.contracts.training import JobOptions, JobTerms
from node.ledger.protocol import LATEST
from node.testing.cluster import Cluster
from tests.members.test_figures import RECIPE, shown, write_rows
from tests.members.test_scripts import SETTINGS, finished, outputs
from tests.members.test_web import dashboard
from tests.tools.forgery import forging

JOB = {"name": "Illness", "purpose": "tests", "rounds": 2, "recipe": RECIPE}
SCRIPT = """\
import lepton, torch

open(lepton.data_path()).close()
model = torch.nn.ModuleDict({"body": torch.nn.Linear(1, 1), "head": torch.nn.Linear(1, 1)})
torch.nn.init.zeros_(model["head"].bias)
for epoch in lepton.rounds(model, examples=10, default=2, exclude=["head.*"]):
    with torch.no_grad():
        model["body"].bias += 0.01
        model["head"].bias += 1
with open("result", "w") as file:
    print(model["head"].bias.item(), file=file)
"""


def job_file(folder, **terms):
    (file := folder / "job.json").write_text(json.dumps(JOB | terms))
    return file


async def hand_made(cluster, proposer, model, recipe, options, participants, **start):
    """Propose a job that starts from the file `model`, without `job continue`."""
    member, file = cluster[proposer], await asyncio.to_thread(Path(model).read_bytes)
    stage_start(member.folder.models, file)
    recipe = recipe | {"start": start_of(file).model_dump() | start}
    terms = JobTerms("Illness", "tests", participants, 2, len(participants), json.dumps(recipe).encode())
    proposed = await member.submit("training", *JobProposal(terms, options).call(LATEST))
    await cluster.until_height(proposed.height)
    return proposed.receipt.transaction.hex()


async def train(cluster, job, orgs, accept=()):
    """Approve the job at these members, and return it as the first one shows it at its end."""
    id_ = bytes.fromhex(job)
    await cluster.until_height(max(member.height for member in cluster.running))
    for org in orgs:
        write_rows(cluster[org], 200)
        async with cluster[org].connect() as client:
            await client.jobs.approve(job, "rows.csv", accept=accept)
    await cluster.until(lambda: all(shown(cluster[org], id_)["state"] == "done" for org in orgs), 120)
    await cluster.until(lambda: all(shown(cluster[org], id_)["model_path"] for org in orgs), 120)
    return shown(cluster[orgs[0]], id_)


async def changes_at(member, job):
    async with member.connect() as client:
        return await client.jobs.changes(job)


def by_name(changes):
    return {term["name"]: (term["before"], term["after"]) for term in changes["terms"]}


@pytest.mark.tier("release")
async def test_weaker_terms_need_an_acceptance_and_are_compared_with_the_own_permit(tmp_path):
    async with Cluster(4, network="memory") as cluster, dashboard(cluster) as (m1, _, browser):
        async with cluster["m2"].connect() as client:
            proposed = await client.jobs.propose(job_file(tmp_path), participants=["m1", "m2", "m3"])
        first = await train(cluster, proposed.id, ["m2", "m1", "m3"])
        faster = RECIPE | {"training": RECIPE["training"] | {"learning_rate": 0.5}}
        unmasked = JobOptions(holds_out=True)
        # Without m1, and from a model that is not the job's result.
        other_round = Path(first["model_path"]).with_name(f"round-{first['model_round'] % 2 + 1}.safetensors")
        second = await hand_made(cluster, "m2", other_round, faster, unmasked, ("m2", "m3"))

        write_rows(cluster["m3"], 200)
        with pytest.raises(OperatorRefusal, match=r"no longer masked.*from 3 to 2.*\n.*--accept protection-weakened"):
            await cluster["m3"].up.backend.approve(bytes.fromhex(second), "rows.csv", "", b"")
        assert shown(cluster["m3"], bytes.fromhex(second))["approved"] == []

        second = await hand_made(cluster, "m2", first["model_path"], faster, unmasked, ("m2", "m3"))
        parent = await train(cluster, second, ["m2", "m3"], accept=["protection-weakened"])
        hostile = faster | {"label": "<script>alert(1)</script>"}
        third = await hand_made(cluster, "m2", parent["model_path"], hostile, unmasked, ("m1", "m2", "m4"))
        at_m1, at_m2, at_m4 = [await changes_at(cluster[org], third) for org in ("m1", "m2", "m4")]
        page = str(await browser.open(f"/jobs/{third}"))
        printed = await asyncio.to_thread(
            CliRunner().invoke, lepton, ["--dir", str(m1.folder.root), "job", "show", third]
        )

    assert at_m1["since"] == first["id"]
    assert by_name(at_m1)["recipe.training.learning_rate"] == ("0.1", "0.5")
    assert by_name(at_m1)["aggregation.secure"] == ("true", "false")
    assert by_name(at_m1)["participants.m3"] == ("takes part", None)
    assert by_name(at_m1)["participants.m4"] == (None, "takes part")
    assert [warning.code for warning in at_m1["warnings"]] == ["protection-weakened"]
    assert at_m2["since"] == second
    assert "recipe.training.learning_rate" not in by_name(at_m2)
    assert at_m2["warnings"] == []
    assert (at_m4["since"], at_m4["terms"], at_m4["warnings"]) == (None, [], [])
    assert "Changes since you last approved" in page
    assert "&lt;script&gt;alert(1)" in page
    assert "<script>alert(1)" not in page
    assert f"Changes since job {first['id'][:16]}" in printed.output
    assert "Updates are no longer masked." in printed.output


async def test_neither_the_proposer_nor_a_forged_ledger_can_hide_a_change(tmp_path):
    async with Cluster(1, network="memory") as cluster, cluster["m1"].connect() as client:
        first = await train(
            cluster, (await client.jobs.propose(job_file(tmp_path, keep_until="2099-01-01"))).id, ["m1"]
        )
        faster = RECIPE | {"training": RECIPE["training"] | {"learning_rate": 0.5}}
        second = await hand_made(cluster, "m1", first["model_path"], faster, JobOptions(holds_out=True), ("m1",))

        assert by_name(await client.jobs.changes(second))["recipe.training.learning_rate"] == ("0.1", "0.5")
        with pytest.raises(DaemonRefused, match=r"kept beyond 2099-01-01.\n.*--accept protection-weakened"):
            await client.jobs.approve(second, "rows.csv")

        other_round = Path(first["model_path"]).with_name(f"round-{first['model_round'] % 2 + 1}.safetensors")
        resized = await hand_made(cluster, "m1", other_round, faster, JobOptions(holds_out=True), ("m1",), values=999)
        assert (await client.jobs.changes(resized))["since"] == first["id"]
        program = {"model": {"kind": "program", "source": "#"}}
        restarted = await hand_made(cluster, "m1", other_round, faster | program, JobOptions(holds_out=True), ("m1",))
        assert (await client.jobs.changes(restarted))["since"] == first["id"]

        with forging(cluster, "m1") as forger:
            records = forger.entries("training")
            await forger.write({f"training/proposed/{first['id']}": records[f"training/proposed/{second}"]})

        with pytest.raises(DaemonRefused, match=r"other terms than your permit.*\n.*--accept changes-unknown"):
            await client.jobs.approve(second, "rows.csv")


@pytest.mark.tier("release")
@pytest.mark.usefixtures("forked_programs")
async def test_new_code_gets_the_kept_state_and_sends_a_local_tensor_only_if_that_is_accepted(tmp_path):
    reviews = []
    async with (
        Cluster(1, network="memory", settings=SETTINGS) as cluster,
        cluster["m1"].connect(confirm=lambda question: reviews.append(question.review)) as client,
    ):
        member = cluster["m1"]
        (data := member.folder.root / "rows").write_text("rows")

        async def propose(name, source):
            (folder := tmp_path / name).mkdir()
            (folder / "train.py").write_text(source)
            await asyncio.to_thread(draft_script, folder / "train.py", folder / "job.toml", data)
            job = await client.jobs.propose(folder / "job.toml")
            await client.programs.allow(job.id)
            return job

        async def continue_with(name, source):
            recipe = (await client.jobs.get((await propose(name, source)).id))["recipe"]
            start = {"version": recipe["start"]["version"], "rounds": 2, "schedule_rounds": 0}
            return await hand_made(cluster, "m1", done["model_path"], recipe, options_from_json(done), ("m1",), **start)

        first = await propose("first", SCRIPT)
        await client.jobs.approve(first.id, data)
        await finished(cluster, first)
        done = await client.jobs.get(first.id)
        unchanged = await client.jobs.changes((await client.jobs.continue_from(first.id)).id)
        leaking = await continue_with("leaking", SCRIPT.replace("head.*", "head.weight"))
        changed = await continue_with("changed", SCRIPT.replace("+= 1\n", "+= 10\n"))

        with pytest.raises(DaemonRefused, match=r"would now be sent.*: head.bias\n.*--accept local-tensors-sent$"):
            await client.jobs.approve(leaking, data, accept=["new-code-reads-state"])
        with pytest.raises(DaemonRefused, match=r"--accept new-code-reads-state$"):
            await client.jobs.approve(changed, data)
        words = ["--dir", str(member.folder.root), "job", "approve", changed, "--data", str(data)]
        unanswered = await asyncio.to_thread(CliRunner().invoke, lepton, [*words, "--accept", "new-code-reads-state"])
        assert '+        model["head"].bias += 10' in unanswered.output
        assert not list(member.folder.models.glob("*/inherits-state"))
        approval = await client.jobs.approve(changed, data, accept=["new-code-reads-state"], ask=True)
        job = replace(approval, transaction=bytes.fromhex(changed))
        await finished(cluster, job)
        result = (outputs(member, job) / "result").read_text()

    assert (unchanged["since"], unchanged["has_new_code"], unchanged["warnings"]) == (first.id, False, [])
    assert float(result) == 2 * 1 + 2 * 10
    diff = reviews[-1].changes["code"].splitlines()
    assert diff[:2] == ["--- approved/training-script/train.py", "+++ proposed/training-script/train.py"]
    assert [line for line in diff[2:] if line[0] in "+-"] == [
        '-        model["head"].bias += 1',
        '+        model["head"].bias += 10',
    ]
