"""A finding in a table that Lepton reads for a task stops the task before its files are stored."""

import json
import random

import pytest

from node.app.tasks.taskfile import prepare, read_task_file
from node.base.findings.acceptance import FindingError, accepting
from node.learning.evaluation.baseline import train_baseline
from tests.tools.workbooks import write_sheet

RECIPE = {
    "label": {"kind": "numeric", "name": "dose"},
    "columns": [{"kind": "numeric", "name": "weight"}],
    "model": {"kind": "trees"},
    "seed": 0,
}


def prepared(folder, text):
    (folder / "mine.py").write_text("def run(item, data, config):\n    return item\n")
    path = folder / "task.toml"
    path.write_text(text)
    return prepare(folder, path, read_task_file(path), {})


def write_weights(path, *extra):
    generator = random.Random(0)
    weights = [round(generator.gauss(80, 10), 1) for _ in range(200)]
    path.write_text("weight,dose\n" + "".join(f"{weight},{weight / 4}\n" for weight in (*weights, *extra)))


@pytest.mark.parametrize("task", ['program = "statistics"\nsplit = 1', 'program = "mine.py"\nsplit = "rows:5"'])
def test_hidden_rows_are_not_sent(tmp_path, task):
    write_sheet(tmp_path / "rows.xlsx", [["age"], *([age] for age in range(30, 50))], hidden=range(2, 5))

    with pytest.raises(FindingError, match=r"rows\.xlsx: the sheet hides 3 of its rows.*lepton data convert"):
        prepared(tmp_path, f'{task}\nfiles = ["rows.xlsx"]')

    assert [path for path in (tmp_path / "tasks").rglob("*") if path.is_file()] == []


def test_a_file_that_only_the_users_program_reads_is_not_checked(tmp_path):
    write_sheet(tmp_path / "rows.xlsx", [["age"], *([age] for age in range(30, 50))], hidden=range(2, 5))

    assert prepared(tmp_path, 'program = "mine.py"\nsplit = "files"\nfiles = ["rows.xlsx"]').items == 1


def test_a_missing_code_stops_a_prediction_until_it_is_accepted(tmp_path):
    write_weights(tmp_path / "clean.csv")
    write_weights(tmp_path / "coded.csv", *[999] * 8)
    model = train_baseline(json.dumps(RECIPE).encode(), [tmp_path / "clean.csv"], 1)
    (tmp_path / "model.safetensors").write_bytes(model)
    task = 'program = "predict"\nsplit = "rows:100"\nfiles = ["model.safetensors", "{}"]'

    assert prepared(tmp_path, task.format("clean.csv")).items == 2
    with pytest.raises(FindingError, match=r"coded\.csv: column weight has 999 in 8 rows"):
        prepared(tmp_path, task.format("coded.csv"))
    with accepting(["missing-codes-suspected"]):
        assert prepared(tmp_path, task.format("coded.csv")).items == 3


@pytest.mark.parametrize("program", ["train", "validate"])
def test_a_missing_code_stops_training(tmp_path, program):
    write_weights(tmp_path / "clean.csv")
    write_weights(tmp_path / "coded.csv", *[999] * 8)
    (tmp_path / "job.json").write_text(json.dumps({"name": "doses", "purpose": "tests", "rounds": 1, "recipe": RECIPE}))
    task = f'program = "{program}"\nsplit = 1\nfiles = ["job.json", "{{}}"]'

    assert prepared(tmp_path, task.format("clean.csv")).items == 1
    with pytest.raises(FindingError, match=r"coded\.csv: column weight has 999 in 8 rows"):
        prepared(tmp_path, task.format("coded.csv"))
