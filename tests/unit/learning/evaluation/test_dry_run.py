"""A job tried on one member's rows: what it reaches, and what would leave."""

import json
import re

import pytest

from node.base.ml.metrics import Evaluation
from node.base.ml.ports import LearnerError
from node.cli.jobs.check import print_trial
from node.learning.evaluation.dry_run import try_job
from node.tables.xlsx.archive import Archive
from tests.tools.workbooks import write_sheet

pytestmark = pytest.mark.tier("ci")

RECIPE = {
    "label": "ill",
    "columns": [{"kind": "numeric", "name": "age"}, {"kind": "categorical", "name": "sex", "categories": ["f", "m"]}],
    "model": {"kind": "logistic"},
    "training": {"epochs": 2, "batch_rows": 8, "optimiser": "sgd", "learning_rate": 0.1},
    "seed": 0,
}


def tried(folder, rows, rounds=3, **said):
    """The trial of a job that says this too, and the rounds that were told."""
    (folder / "rows.csv").write_text("age,sex,ill\n" + "\n".join(rows) + "\n")
    told = []
    return try_job(json.dumps(RECIPE | said).encode(), folder / "rows.csv", rounds, told.append), told


def test_it_scores_rows_that_it_did_not_train_on_and_says_what_would_leave(tmp_path):
    rows = [f"{20 + at % 60},{'m' if at < 3 else 'f'},{int(at % 60 > 30)}" for at in range(240)]

    trial, told = tried(tmp_path, rows)

    assert (trial.rows, trial.trained_on, trial.held_out.positives + trial.held_out.negatives) == (240, 180, 60)
    assert trial.held_out.auc > 0.95
    assert told == [1, 2, 3]
    # Three rows are too few to be told of, but another member may have more: age, f, m, two indicators, the bias.
    assert trial.told.categories == {"sex": ("f",)}
    assert trial.update_values == 6
    assert trial.update_norm > 0


def test_a_workbook_is_parsed_once_and_scores_like_its_csv_file(tmp_path, monkeypatch):
    rows = [[20 + at % 60, "fm"[at % 2], int(at % 60 > 30)] for at in range(240)]
    workbook = write_sheet(tmp_path / "rows.xlsx", [["age", "sex", "ill"], *rows])
    expected, _ = tried(tmp_path, [",".join(map(str, row)) for row in rows])
    parts, elements = [], Archive.elements

    def counted_elements(archive, part):
        parts.append(part)
        return elements(archive, part)

    monkeypatch.setattr(Archive, "elements", counted_elements)

    trial = try_job(json.dumps(RECIPE).encode(), workbook, 3)

    assert trial.held_out == expected.held_out
    assert sum("worksheets/sheet" in part for part in parts) == 1


def test_what_an_approval_would_say_is_said_before(tmp_path):
    rows = [f"{at % 60},f,{int(at < 3)}" for at in range(100)]
    columns = [{"kind": "numeric", "name": "age", "range": [100, 200]}]

    trial, _ = tried(tmp_path, rows, columns=columns)

    assert "excluded label 1 from training; it has fewer than 5 rows" in " ".join(trial.notes)
    assert "the job expects 100 to 200" in trial.outside["age"]
    with pytest.raises(LearnerError, match="Too few rows to train on"):
        tried(tmp_path, rows[:4])


def test_numbers_that_all_differ_are_held_out_as_well(tmp_path):
    rows = [f"{at % 60},f,{at % 60 + at / 1000}" for at in range(120)]

    trial, _ = tried(tmp_path, rows, rounds=20, label={"kind": "numeric", "name": "ill"})

    assert trial.held_out.positives == 30
    assert trial.held_out.r_squared > 0.9


@pytest.mark.parametrize(("last", "warns"), [(",f", True), (",m", False)])
def test_it_warns_when_all_rows_have_the_same_inputs(tmp_path, last, warns):
    trial, _ = tried(tmp_path, [*(f",f,{at % 2}" for at in range(39)), f"{last},1"], columns=RECIPE["columns"][1:])

    assert any("all 40 examples have identical inputs" in note for note in trial.notes) == warns


@pytest.mark.parametrize(("delta", "warns"), [(0.025, True), (0.024, False)])
def test_a_delta_of_one_over_the_row_count_gets_a_warning(tmp_path, delta, warns):
    columns = [{"kind": "numeric", "name": "age", "range": [0, 40]}]
    privacy = {"epsilon": 4, "delta": delta, "rounds": 1}

    trial, _ = tried(tmp_path, [f"{at},f,{at % 2}" for at in range(40)], rounds=1, columns=columns, privacy=privacy)

    assert any("too large for 40 rows" in note for note in trial.notes) == warns


def test_a_model_that_memorizes_groups_scores_well_only_if_rows_are_split_at_random(tmp_path):
    rows = [f"30,p{at % 80},{at % 2}" for at in range(960)]
    columns = [{"kind": "categorical", "name": "sex", "categories": [f"p{at}" for at in range(80)]}]

    by_row, by_group = (tried(tmp_path, rows, 1, columns=columns, held_out=setting)[0] for setting in (True, "sex"))

    assert by_row.held_out.auc > 0.95
    assert (by_group.held_out.rows, by_group.held_out.auc) == (240, 0.5)


def test_a_temporal_split_evaluates_on_the_latest_rows(tmp_path):
    rows = [f"{age},f,{int(age >= 80 or age % 2)}" for age in reversed(range(100))]

    trial, _ = tried(tmp_path, rows, 1, held_out={"latest": "age"})

    assert (trial.trained_on, trial.class_rows) == (80, (0, 20))


def test_two_named_classes_get_a_standard_error_and_the_majority_class_accuracy(tmp_path, capsys):
    rows = [f"{at % 37},f,{'yes' if at % 10 == 0 else 'no'}" for at in range(200)]

    trial, _ = tried(tmp_path, rows, 1, label={"kind": "categorical", "name": "ill", "categories": ["no", "yes"]})
    print_trial(tmp_path / "job.toml", tmp_path / "rows.csv", 1, trial)

    assert trial.auc_error == Evaluation(trial.held_out.auc, None, 5, 45).auc_error
    output = capsys.readouterr().out
    assert f"± {trial.auc_error:.3f}" in output
    assert re.search(r"majority-class accuracy\W+90.0%", output)
    assert "These metrics are unreliable" in output


@pytest.mark.parametrize("privacy", [None, {"epsilon": 4, "rounds": 1}])
def test_open_columns_are_suggested_only_where_they_are_allowed(tmp_path, privacy):
    with pytest.raises(LearnerError, match="a job must list them") as error:
        tried(tmp_path, ["1,x,0", "1,x,1"] * 10, columns=RECIPE["columns"][1:], privacy=privacy)

    assert ("open = true" in str(error.value)) == (privacy is None)


def test_a_plain_job_warns_of_clipping_unless_its_first_range_is_wide_enough(tmp_path):
    training = {"epochs": 1, "batch_rows": None, "optimiser": "sgd", "learning_rate": 30}
    narrow, _ = tried(tmp_path, [f"{at},{'fm'[at % 2]},{int(at > 50)}" for at in range(100)], training=training)

    wide = try_job(json.dumps(RECIPE | {"training": training}).encode(), tmp_path / "rows.csv", 3, exponent=5)

    (warning,) = set(narrow.notes) - set(wide.notes)
    assert re.match(r"WARNING: .* range of ±4 in \S*weight .* Set max_update = 32 ", warning)
    assert not any("clipped" in note for note in wide.notes)
