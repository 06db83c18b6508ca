"""`model list` and `model compare` on the models of real jobs, checked against scikit-learn and plain PyTorch."""

import asyncio
import csv
import re
from functools import partial

import pytest
import torch
from sklearn.metrics import roc_auc_score
from typer.testing import CliRunner

from node.api import InvalidArgument
from node.app.authoring.drafts.script import draft_script
from node.app.tasks.allowlist import ProgramRefused, Programs
from node.base.sandbox.sandbox import why_not
from node.cli.main import lepton
from node.testing.cluster import Cluster
from tests.tools.scripts import new_model, write_data, write_script
from tests.tools.tree_jobs import COLUMNS, HEADER, tree_job, tree_members, tree_rows

pytestmark = pytest.mark.usefixtures("forked_programs")

SETTINGS = {"learning": {"unconfined": True}}
LOGISTIC = {
    "label": "late",
    "columns": COLUMNS,
    "model": {"kind": "logistic"},
    "training": {"epochs": 1, "batch_rows": 32, "optimiser": "sgd", "learning_rate": 0.1},
    "held_out": True,
    "seed": 0,
}
PROGRAM = """\
from torch import nn


def build_model(config):
    return nn.Sequential(nn.Linear(config["inputs"], 4), nn.Tanh(), nn.Linear(4, config["outputs"]))
"""


async def run(folder, line):
    words = ["--dir", str(folder), *line.split()]
    done = await asyncio.to_thread(CliRunner().invoke, lepton, words, env={"COLUMNS": "200"})
    assert done.exit_code == 0, done.output
    return " ".join(done.output.replace("│", " ").split())


async def expected_auc(models, model, table):
    labels = [int(row["late"]) for row in csv.DictReader(table.read_text().splitlines())]
    return roc_auc_score(labels, (await models.predict(model, table)).answers)


async def test_tables_list_their_lineage_and_count_training_rows(tmp_path):
    async with tree_members(tmp_path, members=1) as network:
        client, rows = network.clients["m1"], network.files["m1"]
        models = client.models
        job = await network.run(tree_job(rounds=1))
        old, trained = job["id"], job["rows"]["m1"]
        network.files["m1"] = rows.with_name("later.csv")
        network.files["m1"].write_text(rows.read_text() + tree_rows(5, 200))
        await network.approve(new := (await client.jobs.continue_from(old, rounds=2)).id)
        await network.ended(new)
        (unseen := tmp_path / "unseen.csv").write_text(HEADER + tree_rows(9, 150))
        (wider := tmp_path / "wider.csv").write_text(rows.read_text().replace("\n", ",note\n"))
        (respelled := tmp_path / "respelled.csv").write_text(re.sub(r"(\.\d+)", r"\g<1>0", rows.read_text()))

        listed = await models.list()
        printed = await run(rows.parent, "model list")
        on_validation = await models.compare(old, new)
        on_unseen = await models.compare(old, new, unseen)
        on_respelled = await models.compare(old, old, respelled)
        warning = await run(rows.parent, f"model compare {new[:8]} {new[:8]} --data {wider}")
        aucs = [await expected_auc(models, model, unseen) for model in (old, new)]
        own = await models.evaluate(new)
        rows.unlink()
        without_data = await models.compare(old, new)

    parent = {"job": old, "training_round": job["model_round"]}
    assert [(one["job"], one["parent"]) for one in listed] == [(new, parent), (old, None)]
    assert listed[0]["created_ms"] > listed[1]["created_ms"]
    assert listed[1]["score"] == {"metric": "log_loss", "value": job["boosting"]["validation_loss"], "kind": "pooled"}
    assert f"log loss {job['boosting']['validation_loss']:.3f} (pooled)" in printed
    assert f"{old[:8]}/{job['model_round']}" in printed
    assert (on_validation.second.metrics, on_validation.first.rows) == (own.metrics, own.rows)
    assert (on_validation.training_rows, on_unseen.training_rows) == ("none", "none")
    assert [on_unseen.first.headline.value, on_unseen.second.headline.value] == pytest.approx(aucs)
    assert on_unseen.difference.value == pytest.approx(aucs[1] - aucs[0])
    assert f"include {trained} rows that you trained on in job {old[:8]}" in warning
    assert on_respelled.overlaps[0].reason.startswith(f"{trained} of them have the same inputs")
    assert without_data.training_rows == "unknown"


@pytest.mark.tier("release")
async def test_a_newcomer_compares_the_result_with_the_model_that_it_started_from(tmp_path):
    async with tree_members(tmp_path, members=2) as network:
        veteran, newcomer = network.clients["m1"], network.clients["m2"]
        job = {"name": "logistic", "purpose": "tests", "rounds": 1, "participants": ["m1"], "recipe": LOGISTIC}
        old = await network.propose(job)
        await veteran.jobs.approve(old, network.files["m1"])
        await network.ended(old)
        outcome = await veteran.jobs.continue_from(old, participants=["m2"])
        new = outcome.id
        await network.cluster.until_height(outcome.height)
        await network.approve(new)
        await network.ended(new)
        (unseen := tmp_path / "unseen.csv").write_text(HEADER + tree_rows(9, 150))

        with pytest.raises(InvalidArgument, match=f"took no part.*name it as {new[:16]}/0"):
            await newcomer.models.compare(old, new, unseen)
        comparison = await newcomer.models.compare(f"{new[:16]}/0", new, unseen)
        old_auc = await expected_auc(veteran.models, old, unseen)

    assert comparison.first.headline.value == pytest.approx(old_auc)


async def run_program(network, folder, *, held_out):
    (folder / "model.py").write_text(PROGRAM)
    recipe = {**LOGISTIC, "model": {"file": "model.py"}, "held_out": held_out}
    job = await network.propose({"name": "program", "purpose": "tests", "rounds": 1, "recipe": recipe})
    await network.clients["m1"].programs.allow(job)
    await network.approve(job)
    await network.ended(job)
    return job


@pytest.mark.tier("release")
async def test_unallowed_code_runs_only_from_a_named_file_on_a_named_file(tmp_path):
    if why := why_not():
        pytest.skip(why)
    async with tree_members(tmp_path, members=1, settings=SETTINGS) as network:
        network.cluster["m1"].write_keys()
        client, rows = network.clients["m1"], network.files["m1"]
        models = client.models
        job = await run_program(network, tmp_path, held_out=True)
        logistic = (await network.run({"name": "logistic", "purpose": "tests", "rounds": 1, "recipe": LOGISTIC}))["id"]
        file = await models.file(job)
        await client.data.add(rows, "stored", label="rows", purpose="tests")
        client.programs.forbid((await client.programs.get(job)).digest)

        for refused in (
            partial(models.predict, job, rows),
            partial(models.evaluate, job),
            partial(models.finetune, job),
            partial(models.export, job, tmp_path / "model.pt"),
            partial(models.compare, job, logistic, rows),
            partial(client.stats.on_file(rows).validate, model=job),
            partial(models.predict, file, "stored"),
            partial(models.compare, file, logistic),
            partial(models.export, file, tmp_path / "model.pt", data=rows),
        ):
            with pytest.raises(ProgramRefused, match="not allowed at this member"):
                await refused()
        on_file = await models.evaluate(file, rows)
        # A command passes the path as text, and a model file may have any suffix.
        await client.programs.allow(str(file.copy(tmp_path / "model.bin")))
        allowed = await models.evaluate(job, rows)

    assert on_file.metrics == allowed.metrics


@pytest.mark.tier("release")
async def test_a_program_scores_a_table_with_its_own_code(tmp_path):
    async with tree_members(tmp_path, members=1, settings=SETTINGS) as network:
        client = network.clients["m1"]
        program = await run_program(network, tmp_path, held_out=False)
        logistic = (await network.run({"name": "logistic", "purpose": "tests", "rounds": 1, "recipe": LOGISTIC}))["id"]
        (unseen := tmp_path / "unseen.csv").write_text(HEADER + tree_rows(9, 150))

        on_unseen = await client.models.compare(program, logistic, unseen)
        on_validation = await client.models.compare(program, logistic)
        aucs = [await expected_auc(client.models, model, unseen) for model in (program, logistic)]

    assert [on_unseen.first.headline.value, on_unseen.second.headline.value] == pytest.approx(aucs)
    assert on_unseen.difference.standard_error > 0
    # The program's job held out no rows.
    assert [one.rows for one in on_validation.overlaps] == [on_validation.second.rows, 0]


async def run_script(cluster, script, data, *arguments):
    member, file = cluster["m1"], script.with_name("job.toml")
    await asyncio.to_thread(draft_script, script, file, data, ["--data", str(data), *arguments])
    job = await member.client.jobs.propose(file)
    await member.client.programs.allow(job.id)
    await member.client.jobs.approve(job.id, data)
    await cluster.until(lambda: member.up.backend.jobs(job.transaction)[0]["state"] in ("done", "failed"), 240)
    return job.id


async def expected_loss(models, name, data, rows):
    out = data.with_name("exported.pt")
    with pytest.warns(UserWarning, match="excluded layers"):
        await models.export(name, out, accept=["excluded-layers-exported"])
    model, (inputs, targets) = new_model().eval(), torch.load(data)
    model.load_state_dict(torch.load(out))
    return torch.nn.functional.cross_entropy(model(inputs[rows]), targets[rows]).item()


@pytest.mark.tier("release")
async def test_scripts_that_split_differently_are_scored_on_the_seconds_examples(tmp_path):
    first, second = write_script(tmp_path / "first"), write_script(tmp_path / "second")
    # The second script validates on the last 60 rows, of which the first has trained on 40.
    source = second.read_text().replace("[60:]", "[:40]").replace("[:60]", "[40:]").replace("lr=0.1", "lr=0.03")
    second.write_text(source)

    async with Cluster(members=1, network="memory", settings=SETTINGS) as cluster:
        member = cluster["m1"]
        models, data = member.client.models, write_data(member.folder.root / "own.pt")
        old, new = [await run_script(cluster, script, data, "--exclude", "head.*") for script in (first, second)]

        across = await models.compare(f"{old}/3", f"{new}/3")
        expected = [await expected_loss(models, f"{job}/3", data, slice(40, None)) for job in (old, new)]
        printed = await run(member.folder.root, f"model compare {new[:8]}/1 {new[:8]}/3")
        Programs(member.folder).forbid((await member.client.programs.get(new)).digest)
        with pytest.raises(ProgramRefused, match="not allowed at this member"):
            await models.compare(old, new)
        with pytest.raises(InvalidArgument, match="--data FILE"):
            await models.compare(old, await models.file(old))

    assert [across.first.headline.value, across.second.headline.value] == pytest.approx(expected, abs=1e-6)
    assert across.verdict == "untested"
    assert [(one.source, one.includes) for one in across.overlaps] == [(old, "unknown"), (new, "none")]
    assert any("both were scored with those of" in note for note in across.notes)
    assert "You have trained neither model on these rows." in printed
