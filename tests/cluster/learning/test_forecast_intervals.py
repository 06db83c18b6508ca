"""A drafted forecast's steps and intervals, through the commands that users type."""

import csv
import json
from pathlib import Path
from xml.dom.minidom import parse

import numpy as np
import pytest
from sklearn.metrics import r2_score, roc_auc_score
from typer.testing import CliRunner

from node.base.messages import has_code
from node.cli.main import lepton
from node.learning.evaluation.predict import predict

pytestmark = pytest.mark.tier("release")

HORIZON = 8
MODEL = ("--model", "model.safetensors")


def run(*words, code=0):
    result = CliRunner().invoke(lepton, list(map(str, words)))
    assert (result.exit_code != 0) == bool(code), (result.output, result.exception)
    return f"{' '.join(result.output.split())} {result.exception}" if code else result.stdout


def walks(seed, groups, length):
    """Random walks, of which every second is a hundred times as large."""
    steps = np.random.default_rng(seed).normal(size=(groups, length))
    return ((50 + steps.cumsum(axis=1)) * 100.0 ** (np.arange(groups) % 2)[:, None]).round(3)


def write(name, values):
    lines = [f"s{group},{time},{value}\n" for (group, time), value in np.ndenumerate(values)]
    Path(name).write_text("".join(["sensor,time,y\n", *lines]))


def predicted(*options):
    Path("out.csv").unlink(missing_ok=True)
    run("model", "predict", *MODEL, "--data", "later.csv", "--out", "out.csv", *options)
    with open("out.csv", encoding="utf-8-sig") as file:
        rows = list(csv.DictReader(file))
    return {name: np.array([float(row[name] or "nan") for row in rows]) for name in rows[0] if name.startswith("y_")}


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    folder = tmp_path_factory.mktemp("forecast")
    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(folder)
        write("log.csv", walks(0, 8, 300))
        run(*f"job new log.csv --label y --group sensor --time time --horizon {HORIZON} --model trees".split())
        # On a random walk, the rule would often replace the model, whose own forecasts these tests check.
        Path("job.toml").write_text(Path("job.toml").read_text().replace("fallback = true", "fallback = false"))
        run("simulate", "job.toml", "--data", "log.csv", "--sites", 2, "--rounds", 15, "--out", "model.safetensors")
    return folder


@pytest.fixture(autouse=True)
def _in_folder(folder, monkeypatch):
    monkeypatch.chdir(folder)


def test_first_future_step_is_as_good_as_the_last_value():
    values = walks(1, 200, 41)
    write("later.csv", values[:, :-1])

    first = predicted("--future")["y_predicted"][::HORIZON]

    for size in (slice(0, None, 2), slice(1, None, 2)):
        naive = np.abs(values[size, -1] - values[size, -2]).mean()
        assert np.abs(values[size, -1] - first[size]).mean() < 1.2 * naive


def test_intervals_cover_small_and_large_series_at_every_step():
    values = walks(2, 400, 60 + HORIZON)
    write("later.csv", values[:, :60])

    columns = predicted("--future", "--interval", 0.9)

    lower, upper = (columns[name].reshape(-1, HORIZON) for name in ("y_lower", "y_upper"))
    is_covered = (lower <= values[:, 60:]) & (values[:, 60:] <= upper)
    assert is_covered.mean(axis=0) == pytest.approx([0.9] * HORIZON, abs=0.05)
    assert [is_covered[::2].mean(), is_covered[1::2].mean()] == pytest.approx([0.9, 0.9], abs=0.04)
    assert (upper - lower)[:, -1] == pytest.approx(np.sqrt(HORIZON) * (upper - lower)[:, 0], rel=0.2)


def test_evaluation_reports_steps_and_coverage_and_draws_the_band():
    values = walks(3, 10, 400)
    write("later.csv", values)
    forecasts = predicted()["y_predicted"].reshape(values.shape)
    options = ("model", "evaluate", *MODEL, "--data", "later.csv", "--since", 100, "--interval", 0.8)

    report = json.loads(run(*options, "--json", "--plot", "plot.svg"))

    def r_squared(predictions):
        return pytest.approx(r2_score(values[:, 100:].ravel(), predictions.ravel()))

    first, last = report["naive"]["first_step"], report["naive"]["last_step"]
    assert last["model"]["r_squared"] == r_squared(forecasts[:, 100:])
    assert last["rules"]["last_value"]["r_squared"] == r_squared(values[:, 100 - HORIZON : -HORIZON])
    assert first["rules"]["last_value"]["r_squared"] == r_squared(values[:, 99:-1])
    assert first["rules"]["rolling_mean"]["r_squared"] == r_squared(
        sum(values[:, 99 - n : -1 - n] for n in range(3)) / 3
    )
    assert report["coverage"] == {"level": 0.8, "rows": 1500, "covered": pytest.approx(0.8, abs=0.06)}
    assert len(parse("plot.svg").getElementsByTagName("polygon")) == len(report["traces"])
    assert "80% intervals from the earlier half of these rows covered" in " ".join(run(*options).split())


def test_simulation_compares_a_site_whose_label_is_constant():
    write("ended.csv", np.hstack([walks(5, 4, 200), np.zeros((4, 100))]))

    output = run("simulate", "job.toml", "--data", "log.csv", "--data", "ended.csv", "--rounds", 5)

    assert "Naive baselines, by r_squared on the same rows:" in output
    assert "Naive baselines, by mean_error on the same rows:" in output
    assert "ended: The model does not beat the last known value" in output


def test_evaluation_says_why_a_constant_label_has_no_r_squared():
    write("later.csv", np.hstack([walks(5, 4, 200), np.zeros((4, 100))]))

    output = run("model", "evaluate", *MODEL, "--data", "later.csv", "--since", 200)

    assert "R² on 400 rows: undefined, because the label is constant" in " ".join(output.split())
    assert "too few rows" not in output


@pytest.mark.parametrize(("factor", "is_suspect"), [(1000, False), (0.01, False), (0.00001, True)])
def test_only_a_label_near_the_smallest_unit_is_suspected_of_another_unit(factor, is_suspect):
    write("later.csv", factor * walks(6, 4, 100))
    notes = []

    predict(Path("model.safetensors").read_bytes(), Path("later.csv"), notes.append, future=True)

    assert any(has_code(note, "out-of-range") for note in notes) == is_suspect


def test_short_series_get_no_interval():
    write("later.csv", walks(4, 4, 100))

    lower = predicted("--interval", 0.9)["y_lower"].reshape(4, 100)

    assert np.isnan(lower[:, : HORIZON + 9]).all()
    assert not np.isnan(lower[:, HORIZON + 9 :]).any()


def test_private_forecast_scores_only_rows_that_have_a_start():
    write("persons.csv", walks(6, 60, 40)[::2])
    options = "--label y --group sensor --time time --horizon 4 --epsilon 8 --naive last --smallest-unit 1"
    run("job", "new", "persons.csv", *options.split(), "--out", "private.toml", "--accept", "ranges-from-rows")
    run("simulate", "private.toml", "--data", "persons.csv", "--sites", 2, "--out", "private.safetensors")

    report = json.loads(run("model", "evaluate", "--model", "private.safetensors", "--data", "persons.csv", "--json"))

    assert 30 * 36 <= report["rows"] == report["naive"]["rows"] <= 30 * 39
    assert report["metrics"]["r_squared"]["value"] == pytest.approx(report["naive"]["model"]["r_squared"])


def test_forecast_of_two_classes_competes_with_their_rolling_mean():
    values = np.random.default_rng(7).random((10, 100)) < np.linspace(0.1, 0.9, 10)[:, None]
    write("flags.csv", values.astype(int))
    options = "--label y --group sensor --time time --horizon 1 --model trees"
    run("job", "new", "flags.csv", *options.split(), "--out", "flags.toml")
    run("simulate", "flags.toml", "--data", "flags.csv", "--sites", 2, "--rounds", 3, "--out", "flags.safetensors")

    options = ("--model", "flags.safetensors", "--data", "flags.csv", "--since", 50, "--json")
    naive = json.loads(run("model", "evaluate", *options))["naive"]

    window = int(naive["window"])
    means = np.array([values[:, max(0, time - window) : time].mean(axis=1) for time in range(50, 100)]).T
    assert naive["rules"]["rolling_mean"]["auc"] == pytest.approx(roc_auc_score(values[:, 50:].ravel(), means.ravel()))


@pytest.mark.parametrize(
    ("options", "error"),
    [
        (("--interval", 90), "between 0 and 1"),
        (("--interval", "nan"), "between 0 and 1"),
        (("--interval", 0.99), "needs the errors of 199 rows"),
        (("--interval", 0.9, "--json", "out.json"), "use --out FILE.csv"),
    ],
)
def test_impossible_intervals_are_refused(options, error):
    write("later.csv", walks(5, 4, 100))

    assert error in run("model", "predict", *MODEL, "--data", "later.csv", "--future", *options, code=1)
