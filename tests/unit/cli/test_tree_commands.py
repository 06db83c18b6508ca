"""`lepton job new` and `check` with gradient-boosted trees."""

import json
import tomllib

import numpy as np
import pytest
from typer.testing import CliRunner

from node.app.authoring.drafts.job import TREES_ROWS_MIN
from node.cli.basics import console
from node.cli.main import lepton


@pytest.fixture
def run(tmp_path, monkeypatch):
    monkeypatch.setattr(console, "_width", 200)
    monkeypatch.chdir(tmp_path)
    return lambda command: CliRunner().invoke(lepton, ["--dir", str(tmp_path), *command.split()])


def write_rows(folder, count):
    """The label depends only on the age, and has noise."""
    random = np.random.default_rng(0)
    age, noise = random.integers(20, 80, count), random.integers(0, 50, count)
    ill = (age > 50) ^ (random.random(count) < 0.1)
    lines = (f"{one},{other},{label:d}\n" for one, other, label in zip(age, noise, ill.tolist(), strict=True))
    (folder / "rows.csv").write_text("age,noise,ill\n" + "".join(lines))


@pytest.mark.tier("ci")
def test_a_private_draft_from_rows_is_written_only_once_that_is_accepted(run, tmp_path):
    write_rows(tmp_path, 200)

    stopped = run("job new rows.csv --label ill --epsilon 4")

    assert "--accept ranges-from-rows" in str(stopped.exception)
    assert not (tmp_path / "job.toml").exists()
    assert run("job new rows.csv --label ill --epsilon 4 --accept ranges-from-rows").exit_code == 0
    assert "range = [" in (tmp_path / "job.toml").read_text()


@pytest.mark.tier("ci")
@pytest.mark.parametrize(
    ("rows", "options", "is_suggested"),
    [
        (TREES_ROWS_MIN + 1, "", True),
        (TREES_ROWS_MIN, "", False),
        (TREES_ROWS_MIN + 1, "--epsilon 4 --accept ranges-from-rows", False),
        (TREES_ROWS_MIN + 1, "--model trees", False),
    ],
)
def test_trees_are_suggested_for_a_large_table_where_they_apply(run, tmp_path, rows, options, is_suggested):
    write_rows(tmp_path, rows)

    result = run(f"job new rows.csv --label ill --verbose {options}")

    assert result.exit_code == 0
    assert ("add --model trees. Their histograms reveal more" in " ".join(result.output.split())) == is_suggested


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ("rows.csv --label ill --epsilon 4", "cannot be differentially private"),
        ("rows.csv --label age --event ill", "cannot predict survival"),
        ("--script train.py --data rows.csv", "--model applies only to a table"),
        ("--flower app", "--model applies only to a table"),
        ("--flower app --horizon 24h", "--horizon applies only to a table"),
    ],
)
def test_options_that_exclude_trees_are_rejected_before_anything_is_read(run, tmp_path, options, message):
    result = run(f"job new {options} --model trees")

    assert message in f"{result.output} {result.exception}"
    assert not (tmp_path / "job.toml").exists()


@pytest.mark.tier("ci")
def test_check_trains_trees_and_counts_boosting_rounds(run, tmp_path):
    write_rows(tmp_path, 1200)
    run("job new rows.csv --label ill --model trees")
    job = tmp_path / "job.toml"
    job.write_text(job.read_text().replace("patience = 20", "patience = 3").replace("rate = 0.1", "rate = 0.5"))

    text = run("job check job.toml --data rows.csv --rounds 4 --verbose").output
    report = json.loads(run("job check job.toml --data rows.csv --json").stdout)

    assert "4 of 4" in text
    assert "masked if the job has 3 or more participants" in text
    assert "a single row, whose gradient reveals its label" in text
    assert "any epsilon_max or norm_max" in text
    assert "clips updates" not in text
    boosting = report["boosting"]
    assert boosting["kept_rounds"] + 3 == boosting["rounds"] < report["rounds"]
    assert next(iter(boosting["importances"])) == "age"
    assert report["held_out"]["auc"] > 0.85
    assert report["trained_on"] < 0.85 * 900, "a fifth of the other rows is for early stopping"


@pytest.mark.tier("ci")
def test_check_names_the_settings_that_prevent_splits_and_masks(run, tmp_path):
    write_rows(tmp_path, 400)
    run("job new rows.csv --label ill --model trees")
    job = tmp_path / "job.toml"
    job.write_text(
        job.read_text().replace("max_depth =", "gamma = 1e6\nmax_depth =") + "[aggregation]\nsecure = false\n"
    )

    text = run("job check job.toml --data rows.csv --rounds 1 --verbose").output

    assert "try a lower gamma" in text
    assert "because the file has secure = false" in text


def test_forecast_options_reach_the_job_file(run, tmp_path):
    lines = (f"{row // 50},{row % 50},{row % 7}.5,{row % 11}.5,{row % 13}.5\n" for row in range(200))
    (tmp_path / "log.csv").write_text("shop,week,price,rain,sold\n" + "".join(lines))

    result = run(
        "job new log.csv --label sold --group shop --time week --horizon 2 --known price --model trees --verbose"
    )

    recipe = tomllib.loads((tmp_path / "job.toml").read_text())["recipe"]
    assert (recipe["group"], recipe["time"], recipe["horizon"]) == ("shop", "week", 2)
    assert recipe["history"]["known"] == ["price"]
    assert "the forecast sees rain only up to the time when it is made" in result.output
