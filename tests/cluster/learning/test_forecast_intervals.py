"""A drafted forecast's steps and intervals, through the commands that users type."""

import csv
import json
from pathlib import Path
from xml.dom.minidom import parse

import numpy as np
import pytest
from sklearn.metrics import r2_score
from typer.testing import CliRunner

from node.cli.main import lepton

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


def test_rows_without_history_get_no_interval():
    write("later.csv", walks(4, 4, 100))

    lower = predicted("--interval", 0.9)["y_lower"].reshape(4, 100)

    assert np.isnan(lower[:, :HORIZON]).all()
    assert not np.isnan(lower[:, HORIZON:]).any()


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
