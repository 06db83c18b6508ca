"""Missing-value codes in the files that a model predicts, scores or is fine-tuned on."""

import csv
import json

import numpy as np
import pytest
from typer.testing import CliRunner

from node.api import Member
from node.app.tasks.allowlist import local_learner
from node.base.findings.acceptance import FindingError, require_accepted
from node.base.ml.ports import LearnerError
from node.cli.main import lepton
from node.learning.data.codes import suspected_codes
from node.learning.data.holdout import held_out_mask
from node.learning.data.table import read_rows
from node.learning.evaluation.baseline import train_baseline
from node.learning.evaluation.finetuning import finetune
from node.learning.evaluation.predict import predict
from node.learning.evaluation.reports import JobSplit, Search
from node.learning.evaluation.row_scores import row_scores
from node.learning.evaluation.scoring import read_approved, report_on
from node.learning.spec.job import JobSpec
from node.learning.spec.recipe import FILES_VARIABLE
from node.learning.worker import one_shot

pytestmark = [pytest.mark.tier("ci"), pytest.mark.cpu_only]

KEY = b"key"
RECIPE = {
    "label": "ill",
    "columns": [{"kind": "numeric", "name": "weight"}],
    "model": {"kind": "logistic"},
    "training": {"epochs": 5, "batch_rows": None, "optimiser": "sgd", "learning_rate": 0.5},
    "held_out": True,
    "seed": 0,
}
TREES = {name: value for name, value in RECIPE.items() if name != "training"} | {"model": {"kind": "trees"}}
PROGRAM = "import torch\ndef build_model(config):\n    return torch.nn.Linear(2, 1)\n"
WARNING = "column weight has 999 in 40 rows"


def write(path, code=None, label=None):
    """400 rows. Every tenth has `code` as its weight, and every seventh has `label`."""
    random = np.random.default_rng(0)
    lines = ["visit,weight,ill"]
    for row, weight in enumerate(random.normal(75, 12, 400).round(1)):
        ill = int(weight + random.normal(0, 8) > 75)
        cells = code if code is not None and row % 10 == 0 else weight, label if label and row % 7 == 0 else ill
        lines.append(f"{row},{cells[0]},{cells[1]}")
    path.write_text("\n".join(lines) + "\n")
    return path


def train(folder, content=RECIPE):
    path = folder / "model.safetensors"
    path.write_bytes(train_baseline(json.dumps(content).encode(), [write(folder / "train.csv")], 5))
    return path


def recipe_of(content=RECIPE):
    return JobSpec.parse(json.dumps(content).encode()).recipe


def split_of(data, read_as=()):
    mask = held_out_mask(recipe_of(), read_rows(recipe_of(), data, labelled=True, read_as=read_as), data, KEY)
    return JobSplit(KEY.hex(), int((~mask).sum()), int(mask.sum()), read_as=read_as), mask


def run(*words):
    done = CliRunner().invoke(lepton, list(map(str, words)), env={"COLUMNS": "500"})
    assert done.exit_code == 0, done.exception
    return done


@pytest.mark.parametrize(
    "command",
    [
        ("model", "predict", "--model"),
        ("model", "evaluate", "--model"),
        ("model", "features", "--out", "features.parquet", "--model"),
        ("stats", "validate"),
    ],
)
def test_commands_stop_until_a_code_is_declared_or_confirmed(tmp_path, monkeypatch, command):
    monkeypatch.chdir(tmp_path)
    words = (*command, train(tmp_path, TREES), "--data")
    coded, clean = write(tmp_path / "coded.csv", 999), write(tmp_path / "clean.csv", "")

    stopped = CliRunner().invoke(lepton, list(map(str, (*words, coded)))).exception

    assert isinstance(stopped, FindingError)
    assert WARNING in str(stopped)
    assert not (tmp_path / "features.parquet").exists()
    for options in ((clean,), (coded, "--missing", "weight=999"), (coded, "--real", "weight=999")):
        assert "missing-value code" not in run(*words, *options).output


def test_a_declared_code_predicts_like_an_empty_cell_and_stays_in_the_output(tmp_path):
    model, out = train(tmp_path), tmp_path / "out.csv"
    (tmp_path / "coded.csv").write_text("weight\n80\n999\n60\n")
    (tmp_path / "clean.csv").write_text("visit,weight\n1,80\n2,\n3,60\n")

    run("model", "predict", "--model", model, "--data", tmp_path / "coded.csv", "--missing", "weight=999", "-o", out)

    written = list(csv.DictReader(out.read_text(encoding="utf-8-sig").splitlines()))
    assert [row["weight"] for row in written] == ["80", "999", "60"]
    expected = predict(model.read_bytes(), tmp_path / "clean.csv")
    assert [float(row["ill_probability"]) for row in written] == pytest.approx(expected)


@pytest.mark.parametrize("content", [RECIPE, TREES])
def test_a_single_row_is_compared_with_the_training_distribution(tmp_path, content):
    model, data = train(tmp_path, content).read_bytes(), tmp_path / "row.csv"

    for weight, is_code in ((999, True), (-9, True), (99, False), (77, False)):
        data.write_text(f"weight\n{weight}\n")
        predict(model, data, (notes := []).append)

        assert any(f"--missing weight={weight}" in note for note in notes) == is_code, weight


def test_a_range_error_names_the_code_that_causes_it(tmp_path):
    model = train(tmp_path, RECIPE | {"columns": [{"kind": "numeric", "name": "weight", "range": [30, 200]}]})
    (tmp_path / "row.csv").write_text("weight\n999\n")

    predict(model.read_bytes(), tmp_path / "row.csv", (notes := []).append)

    with pytest.raises(FindingError, match=r"(?s)--missing weight=999.*--accept out-of-range:weight"):
        require_accepted(notes)


@pytest.mark.parametrize("code", [999, 99999, -9])
def test_codes_are_found_behind_a_transform_and_in_the_label(tmp_path, code):
    logged = {"kind": "numeric", "name": "weight", "transform": "signed_log"}
    as_label = RECIPE | {"label": logged, "columns": [{"kind": "numeric", "name": "visit"}]}

    for recipe in map(recipe_of, (RECIPE | {"columns": [logged]}, as_label)):
        rows = read_rows(recipe, write(tmp_path / "rows.csv", code), labelled=True)

        assert [(one.column, one.value, one.rows) for one in suspected_codes(recipe, rows)] == [("weight", code, 40)]


def test_evaluation_counts_the_rows_without_a_label(tmp_path):
    model, data = train(tmp_path).read_bytes(), write(tmp_path / "coded.csv", label=9)
    lines = [line for line in data.read_text().splitlines() if not line.endswith(",9")]
    (tmp_path / "clean.csv").write_text("\n".join(lines))

    report = report_on(model, data, read_as=["missing=ill=9"])

    assert report.metrics == report_on(model, tmp_path / "clean.csv").metrics
    assert "excluded 58 of 400 rows, in which the label ill is missing" in report.notes


def test_codes_declared_after_a_job_move_no_row_across_its_split(tmp_path):
    data = write(tmp_path / "rows.csv", 999, label=9)
    content = RECIPE | {"columns": [*RECIPE["columns"], {"kind": "numeric", "name": "visit"}]}
    split, mask = split_of(data, ("missing=ill=9",))
    visits = np.array([row for row in range(400) if row % 7])

    rows, is_held_out, groups = read_approved(recipe_of(content), data, split, ["missing=weight=999", "missing=ill=0"])

    assert set(rows.labels) == {1}
    assert np.isnan(rows.numeric["weight"]).any()
    assert rows.numeric["visit"][is_held_out].tolist() == [v for v in visits[mask] if v in rows.numeric["visit"]]
    assert len(groups) == rows.count


@pytest.mark.tier("release")
def test_fine_tuning_warns_and_takes_the_declaration(tmp_path):
    model, data = train(tmp_path).read_bytes(), write(tmp_path / "rows.csv", 999)
    split, _ = split_of(data)

    coded, declared = (finetune(model, data, split, Search(2), read_as=own)[0] for own in ((), ["missing=weight=999"]))

    assert WARNING in coded.notes[0]
    assert "999" not in "".join(declared.notes)
    assert declared.federated.rows == coded.federated.rows
    assert declared.federated.headline.value > coded.federated.headline.value


def test_validation_refuses_a_code_that_the_approval_did_not_declare(tmp_path):
    model, data = train(tmp_path).read_bytes(), write(tmp_path / "rows.csv", 999)
    clean = write(tmp_path / "clean.csv", "")

    with pytest.raises(LearnerError, match="999 in column weight"):
        row_scores(model, data, split_of(data)[0])
    declared = row_scores(model, data, split_of(data, ("missing=weight=999",))[0])

    assert declared == row_scores(model, clean, split_of(clean)[0])


@pytest.mark.tier("release")
def test_a_program_in_a_worker_reports_codes_too(tmp_path, monkeypatch):
    monkeypatch.setenv(FILES_VARIABLE, str(tmp_path))
    model = train(tmp_path, RECIPE | {"model": {"kind": "program", "source": PROGRAM}}).read_bytes()
    data = write(tmp_path / "rows.csv", 999)

    scores = one_shot.row_scores(local_learner(tmp_path), model, data)
    comparison, _ = one_shot.finetune(
        local_learner(tmp_path), model, data, split_of(data)[0], Search(1), print, ["missing=weight=999"]
    )

    assert WARNING in scores.notes[0]
    assert "999" not in "".join(comparison.notes)


async def test_a_code_needs_a_column_of_the_file(tmp_path):
    with pytest.raises(LearnerError, match="wieght"):
        await Member(tmp_path).models.predict(train(tmp_path), tmp_path / "train.csv", missing=["wieght=999"])
