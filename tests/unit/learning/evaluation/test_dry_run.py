"""A job tried on one member's rows: what it reaches, and what would leave."""

import json

import pytest

from node.base.ports import LearnerError
from node.learning.evaluation.dry_run import try_job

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
