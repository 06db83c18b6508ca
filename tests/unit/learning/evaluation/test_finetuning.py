"""Scoring with standard errors, and the comparison of local-only, federated and fine-tuned models."""

import hashlib
import json
from dataclasses import replace

import numpy as np
import pytest
import torch
from typer.testing import CliRunner

from node.api import InvalidArgument, Member
from node.app.tasks.allowlist import local_learner
from node.base.ml.ports import LearnerError
from node.cli.main import lepton
from node.learning.data.examples import read_rows
from node.learning.data.features import features_of
from node.learning.data.holdout import Splitter, held_out_mask
from node.learning.evaluation.baseline import train_baseline
from node.learning.evaluation.curves import calibration_bins, roc_points
from node.learning.evaluation.finetuning import finetune
from node.learning.evaluation.predict import judge
from node.learning.evaluation.reports import ROC_POINTS_MAX, JobSplit, Search
from node.learning.evaluation.scoring import report_on
from node.learning.metrics.formulas import evaluate, evaluate_classes
from node.learning.spec.job import JobSpec
from node.learning.spec.modelfile import open_model, write_model
from node.learning.spec.preprocessing import read_preprocessing
from node.learning.spec.recipe import FILES_VARIABLE, canonical_json
from node.learning.training.model import predictions
from node.learning.training.rescaling import rescaled
from node.learning.worker import one_shot
from tests.tools.variants import sample

pytestmark = pytest.mark.tier("ci")

KEY = b"a member's split key"
LABELS = {
    "binary": "ill",
    "classes": {"kind": "categorical", "name": "grade", "categories": ["low", "mid", "high"]},
    "regression": {"kind": "numeric", "name": "y"},
    "survival": {"kind": "survival", "name": "days", "event": "died"},
}
PROGRAM = """
from pathlib import Path
import torch

def build_model(config):
    return torch.nn.Linear(1, 1)

def load_data(path, config):
    return [{"pair": pair} for pair in torch.load(Path(path, "pairs.pt"))]

def loss(model, batch):
    return (model(batch["pair"][:, :1]) - batch["pair"][:, 1:]).square().mean()

def evaluate(model, batches, config):
    errors = [(model(batch["pair"][:, :1]) - batch["pair"][:, 1:]).abs() for batch in batches]
    return {"gap": torch.cat(errors).mean()}
"""


def recipe(kind="regression", **changes):
    return {
        "label": LABELS[kind],
        "columns": [{"kind": "numeric", "name": name, "range": [-9, 9]} for name in "ab"],
        "model": {"kind": "logistic"},
        "training": {"epochs": 5, "batch_rows": None, "optimiser": "sgd", "learning_rate": 0.2},
        "held_out": True,
        "seed": 0,
    } | changes


def table(path, count, slope=0.0, seed=0, visits=1):
    """Rows whose labels depend on a + slope * b. Each patient has `visits` rows with the same values."""
    rng = np.random.default_rng(seed)
    a, b, noise = rng.normal(size=(3, count))
    lines = ["visit,patient,a,b,y,ill,grade,days,died"]
    for row, y in enumerate(a + slope * b + 0.5 * noise):
        labels = f"{y:.4f},{int(y > 0)},{LABELS['classes']['categories'][np.digitize(y, [-0.5, 0.5])]}"
        cells = f"p{row},{a[row]:.4f},{b[row]:.4f},{labels},{100 * np.exp(-y / 2):.2f},{int(row % 4 > 0)}"
        lines += [f"{row * visits + visit},{cells}" for visit in range(visits)]
    path.write_text("\n".join(lines) + "\n")
    return path


def shared_model(tmp_path, content):
    return train_baseline(json.dumps(content).encode(), [table(tmp_path / "others.csv", 300, seed=1)], 5)


def split_of(content, data):
    parsed = JobSpec.parse(json.dumps(content).encode()).recipe
    mask = held_out_mask(parsed, read_rows(parsed, data, labelled=True), data, KEY)
    return JobSplit(KEY.hex(), len(mask) if parsed.privacy else int((~mask).sum()), int(mask.sum())), mask


@pytest.mark.parametrize("kind", sample(LABELS, next(iter(LABELS))))
def test_a_member_with_its_own_distribution_gains_from_fine_tuning(tmp_path, kind):
    model, data = shared_model(tmp_path, recipe(kind)), table(tmp_path / "own.csv", 600, slope=2)
    split, mask = split_of(recipe(kind), data)

    comparison, file = finetune(model, data, split, Search(8))

    verdicts = {(one.model, one.baseline): one.verdict for one in comparison.differences}
    assert verdicts["federated", "local_only"] == "worse"
    assert verdicts["fine_tuned", "federated"] == "better"
    assert comparison.local_only.headline.value > 0.85
    assert {report.rows for report in comparison.reports.values()} == {mask.sum()}
    assert comparison.federated.metrics == report_on(model, data, split).metrics
    assert comparison.fine_tuned.metrics == report_on(file, data, split).metrics


def test_validation_rows_affect_neither_training_nor_the_schedules(tmp_path):
    content = recipe(held_out="patient")
    model, data = shared_model(tmp_path, content), table(tmp_path / "own.csv", 300, slope=1)
    split, mask = split_of(content, data)
    before, file = finetune(model, data, split, Search(6))
    header, *lines = data.read_text().splitlines()
    others = table(tmp_path / "changed.csv", 300, slope=-3, seed=2).read_text().splitlines()[1:]
    data.write_text("\n".join([header, *np.where(mask, others, lines)]))

    after, same_file = finetune(model, data, split, Search(6))

    assert same_file == file
    assert (after.local_only_schedule, after.fine_tuned_schedule) == (
        before.local_only_schedule,
        before.fine_tuned_schedule,
    )
    assert after.local_only.headline.value < 0 < before.local_only.headline.value


@pytest.mark.parametrize("held_out", ["patient", {"latest": "visit"}])
def test_tuning_rows_follow_the_jobs_split_rule(tmp_path, held_out):
    parsed = JobSpec.parse(json.dumps(recipe(held_out=held_out)).encode()).recipe
    data = table(tmp_path / "own.csv", 100, visits=5)
    rows = read_rows(parsed, data, labelled=True)
    is_held_out = held_out_mask(parsed, rows, data, KEY)

    is_tuning = Splitter(parsed, rows, data, KEY).tuning(~is_held_out)

    assert not (is_tuning & is_held_out).any()
    assert 40 <= is_tuning.sum() <= 120
    assert set(is_tuning.reshape(100, 5).sum(1)) == {0, 5}
    if held_out != "patient":
        assert np.flatnonzero(is_tuning).tolist() == list(range(320, 400))


@pytest.mark.tier("release")
@pytest.mark.parametrize("bins", [0, 16])
def test_an_mlp_adopts_the_scaling_of_a_narrow_column_and_keeps_its_predictions(tmp_path, bins):
    content = recipe(model={"kind": "mlp", "hidden": [8], "bins": bins})
    content["training"]["learning_rate"] = 0.05
    model, data = shared_model(tmp_path, content), table(tmp_path / "own.csv", 1500, slope=1)
    header, *lines = data.read_text().splitlines()
    data.write_text("\n".join([header, *(line for line in lines if 0 < float(line.split(",")[2]) < 1)]))
    metadata, parameters = open_model(model)
    shared = read_preprocessing(metadata)
    rows = read_rows(shared.recipe, data, labelled=True)

    local, moved = rescaled(shared, parameters, rows)
    comparison, file = finetune(model, data, split := split_of(content, data)[0], Search(2))

    assert local.numeric["a"].scale == pytest.approx(0.28, abs=0.03)
    assert local.numeric["b"] == shared.numeric["b"]
    before = predictions(shared, parameters, features_of(shared, rows))
    np.testing.assert_allclose(predictions(local, moved, features_of(local, rows)), before, atol=0.02)
    assert report_on(file, data, split).metrics == comparison.fine_tuned.metrics


def test_few_rows_give_no_verdict(tmp_path):
    model, data = shared_model(tmp_path, recipe()), table(tmp_path / "own.csv", 60, slope=2)

    comparison, _ = finetune(model, data, split_of(recipe(), data)[0], Search(1))

    assert {one.verdict for one in comparison.differences} == {"too_few_rows"}
    assert comparison.federated.headline.standard_error is None
    assert any("still improving in round 1" in note for note in comparison.notes)


@pytest.mark.tier("release")
def test_equally_good_models_do_not_differ_significantly(tmp_path):
    model, data = shared_model(tmp_path, recipe()), table(tmp_path / "own.csv", 400)

    comparison, _ = finetune(model, data, split_of(recipe(), data)[0], Search(8))

    assert {one.verdict for one in comparison.differences} == {"inconclusive"}


def test_a_lost_split_key_is_an_error(tmp_path):
    model, data = shared_model(tmp_path, recipe()), table(tmp_path / "own.csv", 400)
    split = replace(split_of(recipe(), data)[0], key=b"a new key".hex())

    with pytest.raises(LearnerError, match="Cannot reproduce the job's validation rows"):
        finetune(model, data, split, Search(2))


def test_a_fine_tuned_private_model_claims_no_privacy_and_no_agreement(tmp_path):
    content = recipe("binary", privacy={"epsilon": 1.0, "rounds": 5})
    metadata, parameters = open_model(shared_model(tmp_path, content))
    preprocessing = read_preprocessing(metadata).model_dump()
    preprocessing["recipe"] = JobSpec.parse(json.dumps(content).encode()).recipe.model_dump()
    model, data = write_model(canonical_json(preprocessing), parameters), table(tmp_path / "own.csv", 400, slope=2)
    split, mask = split_of(content, data)

    comparison, file = finetune(model, data, split, Search(3))

    (tmp_path / "ours.safetensors").write_bytes(file)
    saved = read_preprocessing(open_model(file)[0])
    shown = CliRunner().invoke(lepton, ["model", "show", "--model", str(tmp_path / "ours.safetensors")]).output
    assert comparison.training_rows == (~mask).sum()
    assert (saved.recipe.privacy, saved.fine_tuned_from) == (None, hashlib.sha256(model).hexdigest())
    assert "fine-tuned locally" in shown
    assert "ε" not in shown


@pytest.mark.tier("release")
def test_standard_errors_match_the_formulas_and_respect_groups(tmp_path):
    model = shared_model(tmp_path, recipe("binary", held_out="patient"))
    errors, expected = [], []
    for seed in range(8):
        data = table(tmp_path / "test.csv", 300, slope=1, seed=seed)
        report, evaluation = report_on(model, data), judge(model, [data])
        errors.append([report.metrics[name].standard_error for name in ("auc", "accuracy")])
        expected.append([evaluation.auc_error, (evaluation.accuracy * (1 - evaluation.accuracy) / 300) ** 0.5])

    repeated = report_on(model, table(tmp_path / "test.csv", 300, slope=1, seed=seed, visits=4))

    np.testing.assert_allclose(np.mean(errors, 0), np.mean(expected, 0), rtol=0.2)
    assert report.headline.value == evaluation.auc
    assert repeated.headline.standard_error == pytest.approx(report.headline.standard_error)


@pytest.mark.parametrize("classes", [1, 2, 4])
def test_curves_agree_with_the_auc_and_the_calibration_error(classes):
    rng = np.random.default_rng(0)
    labels = rng.integers(max(2, classes), size=3000).astype(float)
    logits = np.exp(rng.normal(size=(3000, max(2, classes))) + (labels[:, None] == np.arange(max(2, classes))))
    probabilities = logits / logits.sum(1, keepdims=True)
    scores = probabilities[:, 1] if classes == 1 else probabilities
    evaluation = evaluate_classes(labels, scores) if classes > 2 else evaluate(labels, probabilities[:, 1])

    points, bins = np.array(roc_points(labels, scores)), calibration_bins(labels, scores)

    assert len(points) <= ROC_POINTS_MAX
    assert points[[0, -1]].tolist() == [[0, 0], [1, 1]]
    assert np.trapezoid(points[:, 1], points[:, 0]) == pytest.approx(evaluation.auc, abs=0.002)
    gaps = sum(one.rows * abs(one.predicted - one.observed) for one in bins)
    assert gaps / 3000 == pytest.approx(evaluation.calibration_error)


@pytest.mark.cpu_only  # the command uses another thread, which the simulation does not cover
def test_the_command_scores_a_model_file_without_a_daemon(tmp_path):
    (tmp_path / "model.safetensors").write_bytes(shared_model(tmp_path, recipe("binary")))

    def run(*options):
        return CliRunner().invoke(lepton, ["model", "evaluate", "--model", f"{tmp_path}/model.safetensors", *options])

    report = json.loads(run("--data", str(table(tmp_path / "test.csv", 200)), "--json").stdout)
    (tmp_path / "unlabelled.csv").write_text("a,b\n1,2\n")

    assert (report["rows"], report["metric"], report["has_enough_rows"]) == (200, "auc", True)
    assert report["metrics"]["auc"]["value"] > 0.9
    verdict, next_step, *_ = run("--data", str(tmp_path / "test.csv")).stdout.splitlines()
    assert verdict.startswith("AUC on 200 rows: 0.9")
    assert verdict.endswith("Guessing scores 0.5, and a perfect model 1.")
    assert next_step.endswith(f"lepton model predict --model {tmp_path}/model.safetensors --data FILE")
    assert "too few rows" in run("--data", str(table(tmp_path / "test.csv", 30))).stdout
    assert "missing the column ill" in str(run("--data", str(tmp_path / "unlabelled.csv")).exception)
    assert "--data FILE" in str(run().exception)


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({"out": "model.onnx"}, "must be a .safetensors file"),
        ({"out": "models/round-1.safetensors"}, "among the network's models"),
        ({"rounds": 0}, "--rounds must be from 1"),
        ({"learning_rate": float("nan")}, "--learning-rate must be above 0"),
        ({}, "needs a job"),
    ],
)
async def test_bad_arguments_are_rejected_before_training(tmp_path, monkeypatch, arguments, message):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "models").mkdir()

    with pytest.raises(InvalidArgument, match=message):
        await Member(tmp_path).models.finetune("model.safetensors", **arguments)


@pytest.mark.tier("release")
def test_a_program_with_its_own_metric_and_a_data_folder_runs_in_a_worker(tmp_path, monkeypatch):
    monkeypatch.setenv(FILES_VARIABLE, str(tmp_path))
    inputs = torch.linspace(-1, 1, 400)
    for name, slope in (("others", 1), ("own", 3)):
        (tmp_path / name).mkdir()
        torch.save(torch.stack([inputs, slope * inputs], 1), tmp_path / name / "pairs.pt")
    content = recipe(model={"kind": "program", "source": PROGRAM}, label=None, columns=[])
    content["metric"] = {"name": "gap", "direction": "minimize"}
    model = train_baseline(json.dumps(content).encode(), [tmp_path / "others"], 8)
    split, _ = split_of(content, tmp_path / "own")
    learner = local_learner(tmp_path)

    comparison, file = one_shot.finetune(learner, model, tmp_path / "own", split, Search(5), lambda line: None)
    report = one_shot.report_on(learner, file, tmp_path / "own", split)

    assert comparison.federated.headline.value == pytest.approx(1, abs=0.15)
    # The errors are uniform on [0, 2].
    assert comparison.federated.headline.standard_error == pytest.approx((3 * report.rows) ** -0.5, rel=0.4)
    assert comparison.differences[-1].verdict == "better"
    assert report.metrics == comparison.fine_tuned.metrics
