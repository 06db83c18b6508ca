"""Members train a model, and an analyst without data validates it on their held-out rows."""

import json
from pathlib import Path

import numpy as np
import pytest
from sklearn.metrics import brier_score_loss, roc_auc_score

from node.api.training.validation import validation_query
from node.app.authoring.files.job_proposal import JobProposal
from node.learning.data.examples import read_rows
from node.learning.data.holdout import held_out_mask
from node.learning.evaluation.predict import predict
from node.learning.spec.job import JobSpec
from node.ledger.contracts import studies
from node.ledger.contracts.training import JobOptions, JobTerms
from node.ledger.protocol import LATEST
from tests.tools.approvals import change_hints
from tests.tools.study_cluster import WAIT_S, study_cluster
from tests.tools.unmasked import approve_unmasked

RECIPE = {
    "label": "ill",
    "columns": [{"kind": "numeric", "name": "age"}],
    "model": {"kind": "logistic"},
    "training": {"epochs": 1, "batch_rows": 16, "optimiser": "sgd", "learning_rate": 0.1},
    "held_out": True,
    "seed": 0,
}
ROWS = 400
HINTS = ("missing=age=999", "missing=ill=9")


async def train(net, recipe=RECIPE, rounds=1, coded=None, hints=HINTS):
    """Train on `job.csv`, which is not the study's table. Returns the job as its proposer shows it.

    The member `coded` has missing codes in its file, and declares them.
    """
    cluster = net.cluster
    terms = JobTerms("Illness", "tests", net.owners, rounds, 3, json.dumps(recipe).encode())
    proposed = await cluster["m1"].submit("training", *JobProposal(terms, JobOptions()).call(LATEST))
    await cluster.until_height(proposed.height)
    job = proposed.receipt.transaction
    for org in net.owners:
        random = np.random.default_rng(int(org[1:]))
        lines = [f"{age},{int(age + random.normal(0, 15) > 50)}" for age in random.uniform(20, 80, ROWS)]
        if org == coded:
            lines += ["999,0", "999,1", "55,9"] * 20
        (cluster[org].folder.root / "job.csv").write_text("\n".join(["age,ill", *lines]))
        assert (await approve_unmasked(cluster[org], job, "job.csv", hints * (org == coded))).accepted

    def shown(org):
        return cluster[org].up.backend.jobs(job)[0]

    await cluster.until(lambda: all(shown(org)["state"] == "done" for org in net.owners), WAIT_S)
    await cluster.until(lambda: shown("m1")["model_path"], WAIT_S)
    return shown("m1")


def pooled_held_out(net, job, coded=None):
    recipe, model = JobSpec.from_json(job["recipe"]).recipe, Path(job["model_path"]).read_bytes()
    pairs = []
    for org in net.owners:
        folder = net.cluster[org].folder
        data = folder.root / "job.csv"
        read_as = HINTS * (org == coded)
        rows = read_rows(recipe, data, labelled=True, read_as=read_as)
        is_held_out = held_out_mask(recipe, rows, data, folder.split_key.read_bytes())
        pairs.append(
            np.array([rows.labels, rows.select_kept(np.array(predict(model, data, read_as=read_as)))])[:, is_held_out]
        )
    return np.hstack(pairs)


async def test_validation_equals_scikit_learn_on_the_pooled_held_out_rows():
    async with study_cluster() as net:
        job = await train(net)
        query, (labels, scores) = validation_query(job), pooled_held_out(net, job)
        await net.start(kinds=("validate",))

        result = (await net.run(query))["result"]

        assert (result["rows"], result["excluded"]) == (len(labels), 3 * ROWS - len(labels))
        assert abs(result["auc"] - roc_auc_score(labels, scores)) <= result["auc_error_max"] + 1e-12 < 1e-3
        assert result["brier"] == pytest.approx(brier_score_loss(labels, scores), rel=1e-6)

        (net.cluster["m2"].folder.root / "job.csv").write_text("age,ill\n50,1\n")
        changed = await net.ended(await net.ask(query))
        assert "m2 refused: The data that it approved has changed" in changed["reason"]

        await net.submit("m2", studies.CONTRACT, "allow-without", studies.AllowWithout(net.id))
        await net.start(kinds=("validate",), owners=("m1", "m3"))
        subset = await net.ended(await net.ask(query))
        assert "the members that trained it: m1, m2, m3" in subset["reason"]


@pytest.mark.tier("release")
async def test_a_members_own_codes_apply_to_validation_and_to_its_predictions():
    async with study_cluster() as net:
        job = await train(net, coded="m2")
        query, (labels, scores) = validation_query(job), pooled_held_out(net, job, coded="m2")
        await net.start(kinds=("validate",))

        result = (await net.run(query))["result"]

        assert result["rows"] == len(labels)
        assert result["brier"] == pytest.approx(brier_score_loss(labels, scores), rel=1e-6)

        root, notes = net.cluster["m2"].folder.root, []
        (root / "empty.csv").write_text("id,age\n1,\n")
        async with net.cluster["m2"].connect(say=notes.append) as member:
            answers = (await member.models.predict(job["id"], root / "job.csv")).answers
            assert "using --missing age=999, as in your approval" in notes[0]
            (unknown,) = (await member.models.predict(job["id"], root / "empty.csv")).answers
            as_real = (await member.models.predict(job["id"], root / "job.csv", real=["age=999"])).answers
            everything = await member.models.evaluate(job["id"], root / "job.csv")
            comparison = await member.models.finetune(job["id"], rounds=1)

        assert len(answers) == ROWS + 60
        assert answers[ROWS] == pytest.approx(unknown)
        assert as_real[ROWS] != pytest.approx(unknown)
        assert everything.rows == ROWS + 40
        assert comparison.training_rows == job["rows"]["m2"]
        assert "excluded 20 of 460 rows, in which the label ill is missing" in comparison.notes


@pytest.mark.tier("release")
async def test_a_site_validates_a_job_whose_end_its_journal_has_not_yet_followed(monkeypatch):
    async with study_cluster() as net:
        await net.start(kinds=("validate",))
        monkeypatch.setattr(net.cluster["m2"].up._follower, "_follow", lambda: None)
        job = await train(net)

        answer = await net.run(validation_query(job))

        assert answer["result"]["rows"] > 0


async def test_a_site_does_not_score_a_code_that_an_older_release_approved():
    async with study_cluster() as net:
        job = await train(net, coded="m2", hints=("real=age=999", "missing=ill=9"))
        change_hints(net.cluster["m2"].folder, bytes.fromhex(job["id"]), ("missing=ill=9",))
        study = await net.start(kinds=("validate",))

        summary = await net.ended(await net.ask(validation_query(job)))

        assert summary["digest"] is None
        assert "999" not in summary["reason"]
        assert "999 in column age" in "".join(net.read("m2", "study", study=study.hex())["notes"])


@pytest.mark.tier("release")
async def test_trees_are_validated_like_other_models():
    recipe = {name: value for name, value in RECIPE.items() if name != "training"}
    recipe["model"] = {"kind": "trees", "n_estimators": 2, "max_depth": 2, "max_bin": 8}
    async with study_cluster() as net:
        job = await train(net, recipe, 100)
        query, (labels, scores) = validation_query(job), pooled_held_out(net, job)
        await net.start(kinds=("validate",))

        result = (await net.run(query))["result"]

        assert len(set(scores)) <= 8
        assert result["auc"] == pytest.approx(roc_auc_score(labels, scores))
        assert result["brier"] == pytest.approx(brier_score_loss(labels, scores), rel=1e-6)

        await net.submit("m2", studies.CONTRACT, "allow-without", studies.AllowWithout(net.id))
        await net.start(kinds=("validate",), owners=("m1", "m3"))
        subset = await net.ended(await net.ask(query))
        assert "the members that trained it: m1, m2, m3" in subset["reason"]
