"""Models read other spellings of their categories, and their notes show the values that they don't know."""

import numpy as np
import onnxruntime
import pyarrow as pa
import pytest

from node.app.practice.study import _spelled_alike
from node.base.ml.ports import LearnerError
from node.learning.backends import export_model
from node.learning.data.additions import additions_of, notes_on_additions
from node.learning.data.table import read_rows
from node.learning.evaluation.baseline import train_baseline
from node.learning.evaluation.predict import predict
from node.learning.spec.families import Feature
from node.learning.spec.job import JobSpec
from node.learning.spec.recipe import canonical_json
from tests.tools.coded_rows import LOGISTIC, TREES

pytestmark = pytest.mark.tier("ci")

ZIPS = ["01067", "04109", "10115"]
both_models = pytest.mark.parametrize("recipe", [LOGISTIC, TREES], ids=["logistic", "trees"])


def job(recipe, categories, **fields):
    column = {"kind": "categorical", "name": "x", "categories": categories, "open": True, **fields}
    return canonical_json({**recipe, "columns": [column], "held_out": False})


def write(folder, cells):
    """30 rows of each cell, with another share of positive labels each."""
    lines = [f"{cell},{int(row < 27 - 8 * at)}\n" for at, cell in enumerate(cells) for row in range(30)]
    (folder / "rows.csv").write_text("".join(["x,ill\n", *lines]))
    return folder / "rows.csv"


def predictions(folder, model, cells):
    notes = []
    return predict(model, write(folder, cells), notes.append)[::30], notes


def exported(model, cells):
    session = onnxruntime.InferenceSession(export_model(Feature.ONNX, model))
    return session.run(None, {"x": np.array(cells, object).reshape(-1, 1)})[0][:, 0].tolist()


@both_models
@pytest.mark.parametrize(
    ("listed", "trained", "spelled"),
    [
        (ZIPS, ZIPS, ["1067", "4109.0", "10115"]),
        (ZIPS[2:], ZIPS, ["1067", "4109.0", "10115"]),
        (["No", "Yes"], ["No", "Yes"], ["N", "y"]),
        ([], ["No", "Yes"], ["N", "y"]),
    ],
)
def test_other_spellings_of_listed_and_added_categories_predict_alike(tmp_path, recipe, listed, trained, spelled):
    model = train_baseline(job(recipe, listed), [write(tmp_path, trained)], 3)

    expected, _ = predictions(tmp_path, model, trained)
    actual, (note,) = predictions(tmp_path, model, spelled)

    assert actual == expected
    assert len(set(expected)) == len(trained)
    assert exported(model, spelled) == pytest.approx(expected, abs=1e-6)
    assert note == (
        "column x: 60 rows have another spelling of a category, and are read as that category, "
        f"such as {trained[0]!r}, {trained[1]!r}"
    )


@pytest.mark.parametrize(("listed", "cells"), [(["No", "Yes"], ["N", "Y"]), (ZIPS, ["1067", "4109"])])
def test_a_member_does_not_add_another_spelling(tmp_path, listed, cells):
    recipe = JobSpec.parse(job(LOGISTIC, listed)).recipe

    rows = read_rows(recipe, write(tmp_path, cells), labelled=True)

    assert rows.codes["x"][::30].tolist() == [0, 1]
    assert additions_of(recipe, rows) == {}


def test_a_member_is_warned_before_it_adds_a_code_without_its_zeros(tmp_path):
    recipe = JobSpec.parse(job(LOGISTIC, [*ZIPS, "abroad"])).recipe

    (note,) = notes_on_additions(recipe, read_rows(recipe, write(tmp_path, ["1067", "10115"]), labelled=True))

    assert "only in leading zeros" in note


def test_a_spelling_that_an_earlier_release_added_keeps_its_own_feature(tmp_path):
    recipe, cells = JobSpec.parse(job(LOGISTIC, ["No", "Yes"])).recipe, ["No", "Yes", "Y", "N"]

    rows = read_rows(recipe, write(tmp_path, cells), labelled=False, categories={"x": ("No", "Yes", "Y")})

    assert rows.codes["x"][::30].tolist() == [0, 1, rows.code_of(recipe.columns[0], "Y"), 0]
    assert rows.undeclared["x"].names == ("Y",)


@both_models
@pytest.mark.parametrize("is_open", [True, False])
def test_notes_show_unknown_categories_that_are_not_rare(tmp_path, recipe, is_open):
    known = [*ZIPS, "abroad"]
    model = train_baseline(job(recipe, known, open=is_open), [write(tmp_path, known)], 1)
    path, notes = write(tmp_path, [*known, "1067", "Mars"]), []
    path.write_text(path.read_text() + "Jane Doe,1\n")

    predict(model, path, notes.append)

    assert "61 rows have" in notes[0]
    assert ", such as '1067', 'Mars' (some differ from a category only in leading zeros" in notes[0]
    assert "Jane" not in str(notes)


@pytest.mark.parametrize(
    ("categories", "cells", "other"), [(["4.1", "5"], ["4.10", "5"], "4.1"), (["No", "Yes"], ["1", "No", "Yes"], "2")]
)
def test_a_private_job_rejects_a_row_that_would_change_how_others_are_read(tmp_path, categories, cells, other):
    privacy = {"epsilon": 4.0, "rounds": 3}
    recipe = JobSpec.parse(job({**LOGISTIC, "privacy": privacy}, categories, open=False)).recipe

    assert read_rows(recipe, write(tmp_path, cells), labelled=True).count == 30 * len(cells)
    with pytest.raises(LearnerError, match="Column x has ambiguous codes"):
        read_rows(recipe, write(tmp_path, [*cells, other]), labelled=True)


@pytest.mark.parametrize("days", [["2024-01-31", "2024-05-02", "9999-12-31"], ["20240131", "20240502", "99991231"]])
def test_predictions_name_a_placeholder_date(tmp_path, days):
    recipe = canonical_json(
        {**LOGISTIC, "columns": [{"kind": "date", "name": "x", "parts": ["month"]}], "held_out": False}
    )
    model = train_baseline(recipe, [write(tmp_path, days[:2])], 1)

    (note,) = predictions(tmp_path, model, days)[1]

    assert f"--missing x={days[2]}" in note


def test_the_study_of_a_practice_network_spells_cells_as_its_job_does():
    columns = [
        {"kind": "categorical", "name": "zip", "categories": ZIPS},
        {"kind": "boolean", "name": "late", "checkbox": True},
    ]
    recipe = JobSpec.parse(canonical_json({**LOGISTIC, "columns": columns})).recipe

    table = _spelled_alike(pa.table({"zip": [1067.0, None], "late": ["Checked", "Unchecked"]}), recipe)

    assert table.to_pydict() == {"zip": ["01067", None], "late": ["x", None]}
