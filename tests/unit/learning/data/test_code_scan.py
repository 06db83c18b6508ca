"""A table that does not fit its job gets one error with every code, and with advice that works."""

import json
import re

import numpy as np
import pyarrow as pa
import pytest
from pyarrow import csv, parquet

from node.base.ml.ports import LearnerError
from node.learning.data import code_scan
from node.learning.data.code_scan import naming_all_codes
from node.learning.data.codes import suspected_codes
from node.learning.data.table import read_rows
from node.learning.spec.job import JobSpec

ROWS = 200
TRAINING = {"epochs": 1, "batch_rows": None, "optimiser": "sgd", "learning_rate": 0.1}
COLUMNS = [
    {"kind": "boolean", "name": "treated"},
    {"kind": "boolean", "name": "smoker"},
    {"kind": "numeric", "name": "age", "missing": [998]},
]


def recipe_of(label):
    if isinstance(label, list):
        label = {"kind": "categorical", "name": "death", "categories": label}
    job = {"label": label, "columns": COLUMNS, "model": {"kind": "logistic"}, "training": TRAINING, "seed": 0}
    return JobSpec.parse(json.dumps(job).encode()).recipe


def write(path, **tails):
    """Each column ends with the given values."""
    index = np.arange(ROWS)
    columns = {"treated": index % 2, "smoker": index // 2 % 2, "age": 20 + index % 50, "death": index % 2}
    columns = {
        name: [*values[: ROWS - len(tails.get(name, ()))], *tails.get(name, ())] for name, values in columns.items()
    }
    (csv.write_csv if path.suffix == ".csv" else parquet.write_table)(pa.table(columns), path)
    return path


def error_of(recipe, path, read_as=()):
    with pytest.raises(LearnerError) as error, naming_all_codes(recipe, path, read_as):
        read_rows(recipe, path, labelled=True, read_as=read_as)
    return str(error.value)


def hints_in(message):
    pairs = re.findall(r"--missing (\w+=-?\d+)", message)
    return sorted({f"missing={pair}" for pair in pairs})


@pytest.mark.parametrize("name", ["rows.csv", "rows.parquet"])
@pytest.mark.parametrize("label", ["death", ["0", "1"], {"kind": "survival", "name": "days", "event": "death"}])
def test_one_error_names_all_codes_and_its_options_suffice(tmp_path, name, label):
    tails = {"treated": [7] * 6, "smoker": [9.0] + [0.0] * 9, "age": [998, 999, 999] + [30] * 9, "death": [-9] * 2}
    table = parquet.read_table(write(tmp_path / "base.parquet", **tails)).append_column("days", [np.arange(ROWS) + 200])
    (csv.write_csv if name.endswith("csv") else parquet.write_table)(table, path := tmp_path / name)
    recipe = recipe_of(label)

    message = error_of(recipe, path)
    rows = read_rows(recipe, path, labelled=True, read_as=hints_in(message))

    assert hints_in(message) == [f"missing={pair}" for pair in ("age=999", "death=-9", "smoker=9", "treated=7")]
    assert message.endswith("If not, pass --real age=999")
    assert (rows.count, suspected_codes(recipe, rows)) == (ROWS - 2, [])


def test_confirmed_values_and_counts_are_not_listed(tmp_path):
    path = write(tmp_path / "rows.csv", treated=list(range(10)) * 5, age=[999] * 3)

    assert "In the whole table" not in error_of(recipe_of("death"), path, ["real=age=999"])


def test_a_column_with_too_many_values_is_skipped(tmp_path, monkeypatch):
    monkeypatch.setattr(code_scan, "_VALUES_MAX", 20)
    path = write(tmp_path / "rows.csv", treated=[7], age=[999] * 3)

    assert hints_in(error_of(recipe_of("death"), path)) == ["missing=treated=7"]


@pytest.mark.parametrize("code", [-9, 7])
def test_digits_against_no_and_yes_need_only_their_code_declared(tmp_path, code):
    path, recipe = write(tmp_path / "rows.csv", death=[code] * 6), recipe_of(["No", "Yes"])

    message = error_of(recipe, path)

    assert "to add" not in message
    assert hints_in(message) == [f"missing=death={code}"]
    assert read_rows(recipe, path, labelled=True, read_as=hints_in(message)).labels.tolist() == [0, 1] * 97


@pytest.mark.parametrize(
    ("label", "values", "advice"),
    [
        ("death", [0, 1, -9, 7], "--missing death=-9 --missing death=7.$"),
        (["0", "1"], [0, 1, 1, 9], "--missing death=9.$"),
        ("death", [-1, 1, 1, 1], "Recode it"),
        (["No", "Yes"], [1, 2, 2, 9], "Recode it .* --missing death=9.$"),
        (["alive", "dead"], [0, 1, 1, 1], "Recode it"),
        (["4", "5", "6"], [5, 6, 7, -9], '--missing death=-9. .* to add "7" to the job'),
        (["1", "2", "3"], [1, 2, 3, 9], "--missing death=9. If it is a class, the job must list it"),
    ],
)
def test_codes_and_other_names_are_not_suggested_as_classes(tmp_path, label, values, advice):
    path = write(tmp_path / "rows.csv", death=values * (ROWS // 4))

    with pytest.raises(LearnerError, match=advice) as error:
        read_rows(recipe_of(label), path, labelled=True)

    assert ("to add" in str(error.value)) == ("to add" in advice)
