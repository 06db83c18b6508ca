"""Jobs, dry runs, folds and divided tables all keep groups and periods together."""

import json

import numpy as np
import pytest

from node.app.tasks.builtin import validate
from node.base.ml.ports import LearnerError
from node.learning.data.dealing import deal_table
from node.learning.data.holdout import Splitter
from node.learning.data.summary import summarize
from node.learning.data.table import read_rows, read_table
from node.learning.evaluation.dry_run import try_job
from node.learning.spec.job import JobSpec
from node.learning.spec.split_rule import FOLLOWS_SPLIT, ByGroup, ByRow, ByTime, split_rule

pytestmark = pytest.mark.tier("ci")

CYCLES = 60
RECIPE = {
    "label": {"kind": "numeric", "name": "wear"},
    "columns": [{"kind": "numeric", "name": "heat"}],
    "model": {"kind": "trees", "learning_rate": 0.5},
    "held_out": True,
    "seed": 0,
}
SERIES = {"group": "unit", "time": "cycle"}
FORECAST = SERIES | {"horizon": 1, "history": {"step": 1}}


def log(folder, machines, *, leaks=True):
    """If it leaks, the heat identifies the machine, but says nothing about another's wear."""
    rng = np.random.default_rng(0)
    wear = rng.normal(size=machines) if leaks else np.arange(machines)
    rows = [f"m{at},{cycle},{at + rng.random() / 9},{wear[at]}\n" for at in range(machines) for cycle in range(CYCLES)]
    (folder / "log.csv").write_text("unit,cycle,heat,wear\n" + "".join(rows))
    return folder / "log.csv"


def encoded(**fields):
    return json.dumps(RECIPE | {"model": RECIPE["model"] | {"n_estimators": 6}} | fields).encode()


def splitter(path, key=b"", **fields):
    recipe = JobSpec.parse(encoded(**fields)).recipe
    return Splitter(recipe, read_rows(recipe, path, labelled=True), path, key)


def machines_in(mask):
    counts = mask.reshape(-1, CYCLES).sum(axis=1)
    assert set(counts) <= {0, CYCLES}
    return np.flatnonzero(counts).tolist()


def cycles_in(mask):
    return sorted(set(np.flatnonzero(mask) % CYCLES))


def fold_scores(path, config, **fields):
    job = path.with_name("job.json")
    job.write_text(json.dumps({"name": "wear", "purpose": "test", "rounds": 6, "recipe": RECIPE | fields}))
    config = {"files": {job.name: str(job), path.name: str(path)}, "folds": 4, **config}
    return [validate.run(fold, None, config)[0] for fold in range(4)]


@pytest.mark.parametrize(
    ("fields", "rule"),
    [
        ({}, ByRow()),
        (SERIES, ByGroup("unit")),
        (FORECAST, ByTime("cycle")),
        ({"time": "cycle"}, ByTime("cycle")),
        (FORECAST | {"held_out": "plant"}, ByGroup("plant")),
        (SERIES | {"held_out": {"latest": "day"}}, ByTime("day")),
        (FORECAST | {"privacy": {"unit": "unit"}}, ByGroup("unit")),
        ({"time": "cycle", "privacy": {}}, ByRow()),
    ],
)
def test_the_rule_follows_from_the_recipe_and_is_disclosed(fields, rule):
    assert split_rule(RECIPE | fields) == rule
    assert JobSpec.from_json(RECIPE | fields).split_column == getattr(rule, "column", None)


@pytest.mark.parametrize(("fields", "setting"), [(SERIES, "unit"), (FORECAST, {"latest": "cycle"})])
def test_declared_columns_hold_out_the_same_rows_as_the_explicit_setting(tmp_path, fields, setting):
    path = log(tmp_path, 30)

    declared = splitter(path, b"key", **fields).held_out()

    assert declared.any()
    assert (declared == splitter(path, b"key", held_out=setting).held_out()).all()


def test_three_machines_give_one_each_for_training_tuning_and_validation(tmp_path):
    path = log(tmp_path, 3)

    for key in range(20):
        split = splitter(path, bytes([key]), **SERIES)
        held_out = split.held_out()
        (validation,), (tuning,) = machines_in(held_out), machines_in(split.tuning(~held_out))
        assert validation != tuning


def test_a_single_machine_is_trained_on_and_its_owner_is_told(tmp_path):
    path = log(tmp_path, 1)

    summary, _ = summarize(encoded(**SERIES), path)

    assert summary["rows"] == CYCLES
    assert any("too few distinct values to hold any out" in note for note in summary["notes"])
    with pytest.raises(LearnerError, match='latest = "cycle"'):
        try_job(encoded(**SERIES), path, 6)


def test_temporal_folds_roll_forward(tmp_path):
    split = splitter(log(tmp_path, 3), **FORECAST)

    for fold, start in enumerate([50, 40, 30, 20, 10]):
        training, test = map(cycles_in, split.fold(fold, 5))
        assert (training, test) == (list(range(start)), list(range(start, start + 10)))


def test_with_fewer_groups_than_folds_each_is_tested_once(tmp_path):
    folds = fold_scores(log(tmp_path, 3), {}, **SERIES)

    assert [fold["rows"] for fold in folds] == [CYCLES, CYCLES, CYCLES, 0]
    assert folds[3]["score"] is None


def test_only_new_tasks_follow_held_out(tmp_path):
    path = log(tmp_path, 20)

    old, new = (fold_scores(path, config, held_out="unit") for config in ({}, {FOLLOWS_SPLIT: True}))

    assert validate.combine([new], {})["score"] < 0.1 < validate.combine([old], {})["score"]


def test_sites_get_whole_groups_or_consecutive_periods(tmp_path):
    table = read_table(log(tmp_path, 4))

    def places(count, **fields):
        return deal_table(JobSpec.parse(encoded(**fields)).recipe, table, np.arange(len(table)) % 2, count, None, 0)

    for fields in (SERIES, FORECAST, {"held_out": "unit"}):
        assert len(machines_in(places(2, **fields) == 0)) == 2
    assert cycles_in(places(2, time="cycle") == 0) == list(range(30))
    assert cycles_in(places(6, **FORECAST) == 5) == list(range(50, 60))
    with pytest.raises(LearnerError, match=r"too few groups \(4\) for 6"):
        places(6, **SERIES)


@pytest.mark.parametrize("count", [4, 6])
def test_a_held_out_column_with_few_groups_is_dealt_by_row_with_a_note(tmp_path, count):
    table, notes = read_table(log(tmp_path, 4)), []
    recipe = JobSpec.parse(encoded(held_out="unit")).recipe

    places = deal_table(recipe, table, np.zeros(len(table)), count, None, 0, notes.append)

    assert set(places[:CYCLES]) == set(range(count))
    assert "overstates the scores" in notes[0]


@pytest.mark.tier("release")
@pytest.mark.parametrize(("leaks", "fields", "warns"), [(True, {}, True), (False, {}, False), (True, SERIES, False)])
def test_a_dry_run_warns_if_its_random_split_overstates_the_score(tmp_path, leaks, fields, warns):
    trial = try_job(encoded(**fields), log(tmp_path, 30, leaks=leaks), 6)

    assert any('Set held_out = "unit"' in note for note in trial.notes) == warns
