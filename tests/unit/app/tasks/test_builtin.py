"""The programs for tasks that come with Lepton, called as a task calls them, on real patients."""

import gzip
import json
import math
from pathlib import Path

import numpy as np
import pyarrow
import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.app.tasks.builtin import (
    KINDS,
    UNAPPROVED_ON_DATA,
    builtin_programs,
    check,
    is_builtin,
    predict,
    search,
    statistics,
    validate,
)
from node.app.tasks.builtin.inputs import InputError
from node.base.ml.ports import LearnerError
from node.base.work import WorkProgram
from node.learning.evaluation.baseline import train_baseline
from node.tables import file_source, open_rows, with_types

pytestmark = pytest.mark.tier("ci")

HEART = Path(__file__).parents[4] / "node/app/practice/scenarios/heart"
HOSPITALS = [HEART / f"{name}.csv" for name in ("cleveland", "budapest", "long_beach", "zurich_basel")]


def config(*files, **settings):
    return {"files": {path.name: str(path) for path in files}, **settings}


def test_each_kind_is_shipped_letter_by_letter():
    assert set(builtin_programs()) == set(KINDS)
    assert is_builtin(builtin_programs()["search"])
    assert not is_builtin(WorkProgram("search", builtin_programs()["search"].source + " "))


@pytest.mark.tier("release")
def test_statistics_of_four_hospitals_come_close_to_those_of_all_rows():
    told = [statistics.run(None, str(path), {"files": {}}) for path in HOSPITALS]

    found = statistics.combine(told, {})["columns"]

    ages = np.concatenate([_column(path, "age") for path in HOSPITALS])
    assert found["age"]["mean"] == pytest.approx(ages.mean(), rel=0.02)
    assert found["age"]["quantiles"]["0.5"] == pytest.approx(np.median(ages), rel=0.05)
    assert sum(found["age"]["histogram"]["counts"]) == pytest.approx(len(ages), abs=2 * len(HOSPITALS))
    cholesterol = np.concatenate([_column(path, "cholesterol_mg_dl").astype(float) for path in HOSPITALS])
    assert found["cholesterol_mg_dl"]["missing_rate"] == pytest.approx(np.isnan(cholesterol).mean(), abs=0.02)
    assert found["sex"]["categories"]["Male"] == pytest.approx(
        sum((_column(p, "sex") == "Male").sum() for p in HOSPITALS), abs=15
    )


def _column(path, name):
    rows = open_rows(file_source(path))
    return with_types(pyarrow.Table.from_batches([batch.cells for batch in rows.batches]), rows.types)[name].to_numpy()


@given(st.lists(st.integers(-50, 50) | st.floats(-1e9, 1e9), max_size=60))
def test_no_bin_tells_of_fewer_than_five_rows(values):
    bins = statistics._bins(np.sort(np.array(values, float)), is_whole=False)

    assert all(count >= 5 for _, _, count in bins)
    assert bins or len(values) < 5


@pytest.mark.tier("release")
def test_a_search_compares_settings_and_goes_on_near_the_best(tmp_path):
    space = {"training.learning_rate": {"least": 1e-5, "most": 0.1, "log": True}, "training.batch_rows": [8, 16]}
    given = config(HEART / "job.json", HOSPITALS[0], trials=4, rounds=1, search=space)

    trials = search.split(given)
    found = search.combine([search.run(trial, None, given) for trial in trials], given)

    assert trials == search.split(given)
    assert len({trial["training.learning_rate"] for trial in trials}) == 4
    scores = [one["score"] for one in found["trials"]]
    assert scores == sorted(scores, reverse=True)
    assert scores[0] > scores[-1]
    # Had a rate near 0.01 been the best by far, a follow-up would look there.
    known = [
        {"settings": {**trial, "training.learning_rate": rate}, "score": -abs(math.log10(rate) + 2)}
        for trial in trials
        for rate in np.logspace(-4, -2, 9).tolist()
    ]
    (tmp_path / "result.json").write_text(json.dumps({"state": "done", "value": {"trials": known}}))
    later = search.split(config(HEART / "job.json", tmp_path / "result.json", trials=8, search=space))
    assert 0.003 < np.median([trial["training.learning_rate"] for trial in later]) < 0.03
    # Of others' rows nothing is told but the figure, in steps; of so few rows not even that.
    of_others = search.run(None, str(HOSPITALS[1]), config(HEART / "job.json", trials=2, rounds=1))
    assert [trial.keys() for trial in of_others] == [{"score", "settings"}] * 2
    assert search.run(2, None, given)[0]["settings"] == trials[2]


def test_cross_validation_judges_each_row_once():
    given = config(HEART / "job.json", HOSPITALS[0], folds=3, rounds=1)

    found = validate.combine([validate.run(fold, None, given) for fold in validate.split(given)], given)

    assert sum(fold["rows"] for fold in found["folds"]) == len(_column(HOSPITALS[0], "age"))
    assert 0.7 < found["score"] < 1


def test_predictions_stand_beside_the_rows(tmp_path):
    recipe = json.dumps(json.loads((HEART / "job.json").read_text())["recipe"]).encode()
    model = tmp_path / "model.safetensors"
    model.write_bytes(train_baseline(recipe, HOSPITALS[:1], 1))

    found = predict.run(None, None, config(model, HOSPITALS[1], out=str(tmp_path)))

    assert len(_column(tmp_path / found["file"], "disease_probability")) == found["rows"]
    assert found["columns"]["disease_probability_1"] == "the probability that disease is 1"
    assert len(_column(tmp_path / found["file"], "disease_probability_1")) == found["rows"]
    with pytest.raises(InputError, match="individual rows"):
        predict.run(None, str(HOSPITALS[1]), config(model, out=str(tmp_path)))


@pytest.mark.tier("release")
def test_a_compressed_table_gives_the_results_of_the_plain_one(tmp_path):
    (packed := tmp_path / "cleveland.csv.gz").write_bytes(gzip.compress(HOSPITALS[0].read_bytes()))
    (schema := tmp_path / "schema.toml").write_text('name = "s"\n[[column]]\nname = "age"\ntype = "integer"\n')
    recipe = json.dumps(json.loads((HEART / "job.json").read_text())["recipe"]).encode()
    (model := tmp_path / "model.safetensors").write_bytes(train_baseline(recipe, HOSPITALS[:1], 1))

    def results(table):
        (out := tmp_path / f"out{table.suffix}").mkdir()
        return (
            statistics.run(None, str(table), {"files": {}}),
            validate.run(0, None, config(HEART / "job.json", table, folds=2, rounds=1)),
            check.run(None, None, config(schema, table, out=str(out), conversions="")),
            predict.run(None, None, config(model, table, out=str(out))),
            {path.name: path.read_bytes() for path in out.iterdir()},
        )

    assert results(packed) == results(HOSPITALS[0])


def test_a_check_counts_and_a_conversion_makes_a_table(tmp_path):
    schema = tmp_path / "schema.toml"
    schema.write_text('name = "s"\n[[column]]\nname = "a"\ntype = "integer"\nmost = 9\n')
    rows = tmp_path / "rows.csv"
    rows.write_text("old\n" + "".join(f"{number}\n" for number in range(17)))
    conversions = '[column.old]\nrename = "a"'

    own = check.run(None, None, config(schema, rows, out=str(tmp_path), conversions=conversions))
    (tmp_path / "out").mkdir()
    others = check.run(None, str(rows), config(schema, out=str(tmp_path / "out"), conversions=""))

    assert own == {"rows": 17, "broken_rows": 0, "refused": 0, "misfits": {"a": {"range": 7}}}
    assert _column(tmp_path / "rows-converted.csv", "a").tolist() == list(range(17))
    assert others["rows"] == 15
    assert list((tmp_path / "out").iterdir()) == []


def test_a_job_file_cannot_make_a_runner_open_files_of_its_machine(tmp_path):
    (tmp_path / "private.txt").write_text("private")
    job = json.loads((HEART / "job.json").read_text())
    job["recipe"]["model"] = {"file": str(tmp_path / "private.txt")}
    (tmp_path / "job.json").write_text(json.dumps(job))

    with pytest.raises(InputError, match="only built-in model kinds"):
        validate.run(0, None, config(tmp_path / "job.json", HOSPITALS[0]))


@pytest.mark.parametrize("settings", [{}, {"conversions": ""}])
def test_a_check_of_a_dataset_writes_no_rows_even_for_a_moment(tmp_path, settings):
    schema = tmp_path / "schema.toml"
    schema.write_text('name = "s"\n[[column]]\nname = "age"\ntype = "integer"\n')
    # Nothing can be created below a regular file.
    out = schema / "out"

    found = check.run(None, str(HOSPITALS[0]), config(schema, out=str(out), **settings))

    assert found["rows"] == 215


@pytest.mark.parametrize("program", [validate, search])
def test_a_recipe_can_ask_about_a_single_row_which_is_why_the_owner_must_approve(tmp_path, program):
    job = json.loads((HEART / "job.json").read_text())
    job["recipe"]["columns"] = [{"kind": "categorical", "name": "name", "categories": ["Ada"], "unknown": "refuse"}]
    (tmp_path / "job.json").write_text(json.dumps(job))
    given = config(tmp_path / "job.json", trials=1, folds=2, rounds=1)
    rows = tmp_path / "rows.csv"
    rows.write_text("name,disease\n" + "Ada,0\nAda,1\n" * 20)
    assert program.run(None, str(rows), given)

    rows.write_text(rows.read_text() + "Bob,1\n")

    with pytest.raises(LearnerError):
        program.run(None, str(rows), given)
    assert program.__name__.rpartition(".")[2] not in UNAPPROVED_ON_DATA


def test_the_settings_of_a_trial_cannot_bring_a_program():
    trial = {"model": {"kind": "program", "source": "raise SystemExit"}}

    with pytest.raises(InputError, match="only built-in model kinds"):
        search.run(trial, None, config(HEART / "job.json", HOSPITALS[0]))


def test_a_conversion_reports_escaped_formulas(tmp_path):
    (tmp_path / "schema.toml").write_text('name = "s"\n[[column]]\nname = "a"\ntype = "text"\n')
    (tmp_path / "rows.csv").write_text("a\noak\n=1+1\n")

    found = check.run(None, None, config(*tmp_path.iterdir(), out=str(tmp_path), conversions=""))

    assert "formula" in found["notes"][0]
