"""The model and training settings that a draft chooses, and how well they train."""

import json
import tomllib
from datetime import datetime, timedelta

import numpy as np
import pytest

from node.app.authoring.drafts.columns import Input
from node.app.authoring.drafts.job import JobDraftError, draft_from_rows
from node.app.authoring.drafts.settings import Problem, choose_settings
from node.learning.evaluation.baseline import train_baseline
from node.learning.evaluation.dry_run import try_job
from node.learning.evaluation.predict import predict
from node.learning.spec.job import JobSpec
from tests.tools.variants import in_release

pytestmark = pytest.mark.tier("ci")


def write(folder, **columns):
    rows = [",".join(map(str, row)) for row in zip(*columns.values(), strict=True)]
    (folder / "rows.csv").write_text("\n".join([",".join(columns), *rows]))
    return folder / "rows.csv"


def drafted(path):
    text = draft_from_rows(path, "y").text(source="rows.csv", out="job.toml", name="job", purpose="test")
    return json.dumps(tomllib.loads(text)["recipe"]).encode()


def r_squared(path, rounds):
    return try_job(drafted(path), path, rounds).held_out.r_squared


def test_a_draft_learns_peaks_in_a_numeric_column(tmp_path):
    rng = np.random.default_rng(0)
    hours = rng.integers(24, size=2_000)
    rides = 100 * np.isin(hours, (8, 17)) + 30 * np.isin(hours, (12, 22)) + rng.normal(0, 3, len(hours))
    assert r_squared(write(tmp_path, hour=hours, y=rides), 5) > 0.9


@pytest.mark.tier("release")
def test_a_draft_learns_from_the_weekday_and_hour_of_a_time(tmp_path):
    rng = np.random.default_rng(0)
    times = [datetime(2024, 1, 1) + timedelta(minutes=int(step)) for step in rng.integers(500_000, size=1_000)]
    calls = [(time.weekday() < 5) * (9 <= time.hour < 17) + rng.normal(0, 0.05) for time in times]
    path = write(tmp_path, at=times, y=calls)
    assert r_squared(path, 5) > 0.9
    with pytest.raises(JobDraftError, match="cannot use at as the label: it is a date"):
        draft_from_rows(path, "at")


@pytest.mark.tier("release")
@pytest.mark.parametrize("rows", [150, in_release(400)])
def test_a_draft_trains_on_hundreds_of_correlated_columns(tmp_path, rows):
    rng = np.random.default_rng(0)
    level = rng.normal(size=rows)
    spectrum = {f"nm{index}": (level + rng.normal(0, 0.05, rows)).round(3) for index in range(300)}
    assert r_squared(write(tmp_path, **spectrum, y=level), 5) > 0.9


@pytest.mark.tier("release")
def test_predictions_of_a_skewed_label_have_its_mean(tmp_path):
    rng = np.random.default_rng(0)
    risk = rng.normal(size=1_500)
    cost = np.exp(6 + risk / 2 + rng.normal(size=len(risk))) * (rng.random(len(risk)) < 0.4)
    path = write(tmp_path, risk=risk, y=cost)
    assert np.mean(predict(train_baseline(drafted(path), [path], 20), path)) == pytest.approx(cost.mean(), rel=0.2)


@pytest.mark.parametrize("label", [Input("y", "numeric"), Input("y", "boolean")])
@pytest.mark.parametrize("rows", [None, 10, 251, 1_001, 50_000, 50_000_000])
@pytest.mark.parametrize("columns", [1, 512])
def test_the_settings_are_valid_for_any_size(label, rows, columns):
    inputs = [Input(f"x{index}", "numeric") for index in range(columns)]
    settings = choose_settings(Problem(label, inputs, rows, is_survival=False, epsilon=None))
    fields = {"label": "y", "seed": 0, "columns": [{"kind": "numeric", "name": each.name} for each in inputs]}
    recipe = JobSpec.parse(json.dumps(tomllib.loads(settings.sections)["recipe"] | fields).encode()).recipe
    assert recipe.bins * columns <= 1_024
    assert recipe.training.learning_rate * recipe.training.weight_decay < 0.1
