"""Predictions, future steps, baselines and plots of time series, through the commands that users type."""

import csv
import json
import re
import stat
import tomllib
from datetime import datetime, timedelta
from pathlib import Path
from xml.dom.minidom import parse

import numpy as np
import pytest
from sklearn.metrics import mean_absolute_error, r2_score, roc_auc_score
from typer.testing import CliRunner

from node.app.practice.plan import member_names, partition_rows, read_scenario
from node.cli.main import lepton
from node.learning.data.table import read_table
from node.learning.evaluation.baseline import train_baseline
from node.learning.evaluation.predict import judge, predict

START = datetime.fromisoformat("2024-01-01")
HOURS = 24 * 20
SENSORS = ("a", "<b>")
DATE = {"kind": "date", "name": "time", "parts": ["weekday", "hour"], "zone": "none"}
COUNTER = {"kind": "numeric", "name": "time"}
HISTORY = {"step": "1h", "features": [{"columns": ["y"], "lags": ["3h", "1d"], "mean": ["6h"]}]}
RECIPE = {
    "label": {"kind": "numeric", "name": "y"},
    "columns": [DATE, {"kind": "numeric", "name": "x"}],
    "group": "sensor",
    "time": "time",
    "horizon": "3h",
    "history": HISTORY,
    "seed": 0,
    "model": {"kind": "trees", "max_depth": 3, "learning_rate": 0.5},
}
SINCE = START + timedelta(days=16)
MODEL = ("--model", "model.safetensors", "--data", "log.csv")


@pytest.fixture(autouse=True)
def _in_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def log():
    """Shuffled hourly rows with a daily season and a gap. Their level rises, so a day is the best season."""
    random = np.random.default_rng(0)
    rows = []
    for level, sensor in enumerate(SENSORS):
        for hour in sorted(set(range(HOURS)) - {400, 401}):
            x = round(random.normal(), 2)
            y = round(20 + 5 * level + hour / 100 + 9 * np.sin(hour * np.pi / 12) + x, 2)
            rows.append({"sensor": sensor, "time": START + timedelta(hours=hour), "x": x, "y": y})
    return [rows[index] for index in random.permutation(len(rows))]


@pytest.fixture
def train(tmp_path):
    def trained(rows, rounds=6, **changes):
        write(rows)
        recipe = {name: value for name, value in (RECIPE | changes).items() if value is not None}
        (tmp_path / "model.safetensors").write_bytes(
            train_baseline(json.dumps(recipe).encode(), [tmp_path / "log.csv"], rounds)
        )

    return trained


def write(rows):
    with open("log.csv", "w", newline="") as file:
        writer = csv.DictWriter(file, list(rows[0]))
        writer.writeheader()
        writer.writerows(rows)


def run(*words):
    result = CliRunner().invoke(lepton, list(map(str, words)))
    assert result.exit_code == 0, (result.output, result.exception)
    return result


def refusal(*words):
    result = CliRunner().invoke(lepton, list(words))
    assert result.exit_code != 0
    return f"{' '.join(result.output.split())} {result.exception}"


def predicted(rows, *options):
    write(rows)
    Path("out.csv").unlink(missing_ok=True)
    run("model", "predict", *MODEL, "--out", "out.csv", *options)
    with open("out.csv", encoding="utf-8-sig") as file:
        return list(csv.DictReader(file))


def by_key(rows):
    return {(row["sensor"], datetime.fromisoformat(row["time"])): float(row["y_predicted"]) for row in rows}


def report(*options):
    return json.loads(run("model", "evaluate", *MODEL, "--json", *options).stdout)


def metrics(actual, predictions):
    return pytest.approx(
        {"r_squared": r2_score(actual, predictions), "mean_error": mean_absolute_error(actual, predictions)}, rel=1e-5
    )


def test_predictions_keep_the_order_of_an_unsorted_log(log, train):
    train(log)

    shuffled = by_key(predicted(log))

    assert list(shuffled) == [(row["sensor"], row["time"]) for row in log]
    assert shuffled == by_key(predicted(sorted(log, key=lambda row: row["time"])))


@pytest.mark.tier("release")
@pytest.mark.parametrize("known", [[], ["x"]])
def test_future_steps_equal_the_later_predictions_from_the_whole_log(log, train, known):
    train(log, history=HISTORY | {"known": known})
    ends = {"a": SINCE, "<b>": SINCE - timedelta(hours=5)}
    so_far = [row for row in log if row["time"] <= ends[row["sensor"]]]
    planned = [row | {"y": ""} for row in log if known and row["time"] > ends[row["sensor"]]]

    forecast = by_key(predicted(so_far + planned, "--future"))

    later = by_key(predicted(log))
    steps = [(sensor, end + timedelta(hours=hours)) for sensor, end in ends.items() for hours in (1, 2, 3)]
    assert forecast == {step: later[step] for step in steps}
    if known:
        assert "needs the future values of x" in refusal("model", "predict", *MODEL, "--future")


@pytest.mark.tier("release")
@pytest.mark.parametrize(
    ("zone", "step", "horizon", "last", "expected"),
    [
        ("Europe/Berlin", "1h", "2h", "2024-10-27 01:00", ["2024-10-27T02:00:00+02:00", "2024-10-27T02:00:00+01:00"]),
        ("Europe/Berlin", "1d", "1d", "2024-03-30 12:00", ["2024-03-31T12:00:00+02:00"]),
        ("none", "1mo", "2mo", "2024-01-31", ["2024-02-29", "2024-03-31"]),
        ("none", "3mo", "3mo", "2024-10-01", ["2025-01-01"]),
        (None, 0.1, 0.3, 20.1, ["20.2", "20.3", "20.4"]),
    ],
)
def test_future_steps_follow_the_calendar(train, zone, step, horizon, last, expected):
    rows = [{"time": f"{1980 + at}-01-01" if zone else at, "y": at % 7} for at in range(40)]
    column = DATE | {"zone": zone} if zone else COUNTER
    history = {"step": step, "features": [{"columns": ["y"], "last": True}]}
    train(rows, 1, columns=[column], group=None, horizon=horizon, history=history)

    assert [row["time"] for row in predicted([{"time": last, "y": 3}], "--future")] == expected


def test_later_period_and_baselines_match_independent_scores(log, train):
    train(log)
    predictions = by_key(predicted(log))
    actual = {(row["sensor"], row["time"]): row["y"] for row in log}
    period = [key for key in actual if key[1] >= SINCE]

    def earlier(*hours):
        keys = ([(sensor, time - timedelta(hours=age)) for age in hours] for sensor, time in period)
        return [next(actual[key] for key in candidates if key in actual) for candidates in keys]

    result = report("--since", SINCE.date())

    assert (result["rows"], result["traces"]) == (len(period), [])
    expected = r2_score([actual[key] for key in period], [predictions[key] for key in period])
    assert result["metrics"]["r_squared"]["value"] == pytest.approx(expected)
    labels = [actual[key] for key in period]
    mean = result["naive"]["rules"].pop("rolling_mean")
    assert mean["r_squared"] < result["naive"]["rules"]["seasonal"]["r_squared"]
    assert result["naive"].pop("window")
    assert result["naive"] == {
        "rows": len(period),
        "metric": "r_squared",
        "model": metrics(labels, [predictions[key] for key in period]),
        "rules": {"last_value": metrics(labels, earlier(3, 4, 5)), "seasonal": metrics(labels, earlier(24, 3))},
        "season": "1d",
        "first_step": None,
        "last_step": None,
    }


def test_model_without_a_horizon_is_compared_with_its_training_mean(log, train):
    train(log, horizon=None, history=None)
    labels = [row["y"] for row in log if row["time"] >= SINCE]

    rules = report("--since", SINCE)["naive"]["rules"]

    assert rules == {"training_mean": metrics(labels, [np.mean([row["y"] for row in log])] * len(labels))}
    assert "has no horizon" in refusal("model", "predict", *MODEL, "--future")


def test_classifier_is_compared_by_auc(train):
    labels = [hour // 10 % 2 for hour in range(200)]
    rows = [{"time": at, "y": ("ok", "failed")[label]} for at, label in enumerate(labels)]
    label = {"kind": "categorical", "name": "y", "categories": ["ok", "failed"]}
    history = {"step": 1, "features": [{"columns": ["y"], "lags": [2, 20]}]}
    train(rows, label=label, columns=[COUNTER], group=None, horizon=2, history=history)

    naive = report("--since", 100, "--plot", "plot.svg")["naive"]

    last = pytest.approx(roc_auc_score(labels[100:], labels[98:-2]))
    means = [np.mean(labels[max(0, at - 1 - int(naive["window"])) : at - 1]) for at in range(100, 200)]
    mean = pytest.approx(roc_auc_score(labels[100:], means))
    assert naive["rules"] == {"last_value": {"auc": last}, "seasonal": {"auc": 1}, "rolling_mean": {"auc": mean}}


@pytest.mark.tier("release")
@pytest.mark.parametrize("command", ["predict", "evaluate"])
@pytest.mark.parametrize(("hours", "is_short"), [(24, True), (25, False)])
def test_short_series_gets_a_note(log, train, command, hours, is_short):
    train(log, 1)
    write([row for row in log if row["sensor"] == "a" or row["time"] < START + timedelta(hours=hours)])

    output = run("model", command, *MODEL, "--verbose").output

    assert ("too short in 1 of 2 groups" in output) == is_short
    assert ("'<b>'" in output) == (is_short and command == "predict")


def test_log_without_history_stops(log, train):
    train(log, 1)
    write([row for row in log if row["time"] < START + timedelta(hours=2)])

    assert "--accept log-too-short" in refusal("model", "predict", *MODEL, "--out", "out.csv")
    assert not Path("out.csv").exists()


@pytest.mark.parametrize(("first", "last", "is_noted"), [(1, 20, False), (40, 88, True), (40, 89, False)])
def test_extract_shorter_than_a_drift_gets_a_note(train, first, last, is_noted):
    rows = [{"time": at, "x": at % 7, "y": at} for at in range(1, 100)]
    history = {"step": 1, "features": [{"columns": ["x"], "drift": [[5, 50]]}]}
    train(rows, 1, columns=[COUNTER, {"kind": "numeric", "name": "x"}], group=None, horizon=None, history=history)
    write(rows[first - 1 : last])

    output = " ".join(run("model", "predict", *MODEL).output.split())

    assert ("their mean over 50, but the log is shorter. If it is an extract" in output) == is_noted
    assert "too short" not in output


@pytest.mark.tier("release")
@pytest.mark.parametrize(
    "command",
    [
        ("model", "evaluate", *MODEL),
        ("job", "check", "job.json", "--data", "log.csv"),
        pytest.param(("simulate", "job.json", "--data", "log.csv", "--split-by", "sensor")),
    ],
)
def test_commands_say_when_the_model_loses(log, train, tmp_path, command):
    train(log, 1)
    job = {"name": "weak", "purpose": "test", "rounds": 1, "recipe": RECIPE | {"held_out": True}}
    (tmp_path / "job.json").write_text(json.dumps(job))

    output = run(*command).output

    assert re.search(r"The model does not beat .*the seasonal naive forecast \(1d\) in R²", output)
    assert output.count("another --model") == 1


@pytest.mark.tier("release")
@pytest.mark.parametrize("model", ["linear", "trees"])
def test_draft_follows_a_drifting_series(model):
    values = np.arange(400) / 10 + np.random.default_rng(0).normal(size=400)
    write([{"time": step, "y": round(y, 2)} for step, y in enumerate(values)])
    run("job", "new", "log.csv", "--label", "y", "--time", "time", "--horizon", 20, "--model", model)

    output = run("job", "check", "job.toml", "--data", "log.csv").output

    # One step ahead, the drift is far below the noise, so a rolling mean may be as good.
    assert "baselines, at the last step" in output
    assert "The model does not beat" not in output
    assert "At the last step, the model does not beat" not in output


@pytest.mark.tier("release")
def test_check_says_first_that_a_forecast_beats_the_naive_rules():
    values = np.arange(400) + np.random.default_rng(0).normal(scale=0.1, size=400)
    write([{"time": step, "y": round(y, 2)} for step, y in enumerate(values)])
    run("job", "new", "log.csv", "--label", "y", "--time", "time", "--horizon", 5, "--model", "trees")

    lines = run("job", "check", "job.toml", "--data", "log.csv").stdout.splitlines()

    assert lines[1].endswith("The model beats every naive rule: see the baselines below.")


@pytest.mark.tier("release")
@pytest.mark.parametrize("model", ["linear", "trees"])
def test_draft_keeps_its_level_after_a_gap(model):
    rows = [{"time": step, "y": 2000 - step + step % 3} for step in range(700)]
    write(rows[:500])
    run("job", "new", "log.csv", "--label", "y", "--time", "time", "--horizon", 5, "--model", model)
    recipe = tomllib.loads(Path("job.toml").read_text())["recipe"]
    Path("model.safetensors").write_bytes(train_baseline(json.dumps(recipe).encode(), [Path("log.csv")], 20))

    forecast = predicted(rows[:650] + rows[660:])[650:]

    assert [float(row["y_predicted"]) for row in forecast] == pytest.approx([row["y"] for row in rows[660:]], abs=15)


def notes_on(rows, **options):
    write(rows)
    notes = []
    predict(Path("model.safetensors").read_bytes(), Path("log.csv"), notes.append, **options)
    return "\n".join(notes)


@pytest.mark.tier("release")
@pytest.mark.parametrize("future", [False, True])
def test_label_history_is_checked_for_codes_and_units(log, train, future):
    train(log, 1)
    coded = [row | {"y": -9999} for row in log[:10]] + log[10:]
    scaled = [row | {"y": row["y"] / 1000} for row in log]

    assert "--missing y=-9999" in notes_on(coded, future=future)
    assert "column y: most values are" in notes_on(scaled, future=future)


def test_future_steps_are_checked_for_units(log, train):
    log = [row | {"x": row["x"] + 10} for row in log]
    train(log, 1, horizon="6h", history={"step": "1h", "known": ["x"], "features": [{"columns": ["y"], "last": True}]})
    past = [row for row in log if row["time"] < SINCE]
    planned = [row | {"y": ""} for row in log if SINCE <= row["time"] < SINCE + timedelta(hours=6)]
    converted = [row | {"x": 1.8 * row["x"] + 32} for row in planned]

    assert "column x" not in notes_on(past + planned, future=True)
    assert "column x: in the future steps" in notes_on(past + converted, future=True)


def test_future_says_that_it_ignores_unlabelled_rows(log, train):
    train(log, 1)
    monday = log[0] | {"time": START + timedelta(days=22), "y": ""}

    assert "to predict those, omit --future" in notes_on([*log, monday], future=True)


def test_future_states_its_period_and_doubtful_groups(log, train):
    train(log, 1, history=HISTORY | {"features": [{"columns": ["y"], "lags": ["3h"], "drift": [["6h", "400d"]]}]})

    stale = notes_on([row for row in log if row["sensor"] != "a" or row["time"] < SINCE], future=True)
    mistyped = notes_on([*log, log[0] | {"sensor": "a", "time": START.replace(year=2042)}], future=True)

    extract, period = notes_on(log, future=True).splitlines()
    assert "their mean over 400d, but the log is shorter in 2 of 2 groups" in extract
    assert period == "the forecast covers 2024-01-21 00:00:00 to 2024-01-21 02:00:00"
    assert "starts at 2024-01-17 in 1 of 2 groups ('a')" in stale
    assert "2042-01-01 01:00:00 in 1 of 2 groups ('a')" in mistyped
    assert "lack recent lags of y in 1 of 2 groups ('a')" in mistyped


def test_evaluation_counts_the_groups_in_which_the_model_loses(log, train):
    train(log)
    write([row | {"y": 20} if row["sensor"] == "a" else row for row in log])

    assert "the model loses to the last known value in 1 of 2 groups" in report()["notes"]


def test_plot_is_private_and_shows_the_predictions(log, train, tmp_path):
    train(log)
    predictions = by_key(predicted(log))

    traces = {trace["group"]: trace["points"] for trace in report("--since", SINCE, "--plot", "plot.svg")["traces"]}

    rows = sorted((row["time"], row["y"]) for row in log if row["sensor"] == "a" and row["time"] >= SINCE)
    assert np.allclose([point[1:] for point in traces["sensor a"]], [(y, predictions["a", time]) for time, y in rows])
    texts = {node.firstChild.data for node in parse("plot.svg").getElementsByTagName("text")}
    assert {"sensor <b>", "2024-01-17 00:00", "actual", "predicted"} <= texts
    assert stat.S_IMODE((tmp_path / "plot.svg").stat().st_mode) == 0o600


def test_bad_options_are_explained(log, train):
    train(log, 1)

    assert "must be a local date or time" in refusal("model", "evaluate", *MODEL, "--since", "last week")
    assert "Choose an earlier --since" in refusal("model", "evaluate", *MODEL, "--since", "2030-01-01")
    assert "must be a .svg file" in refusal("model", "evaluate", *MODEL, "--plot", "log.csv")
    write([row | {"y": ""} for row in log])
    assert "has no y to forecast from" in refusal("model", "predict", *MODEL, "--future")


@pytest.mark.tier("release")
def test_scenario_scores_its_test_period_with_history(tmp_path):
    scenario = read_scenario("traffic")
    (share,) = partition_rows(scenario, member_names(scenario, 1), tmp_path, 0)
    model = train_baseline(scenario.spec.encoded, [share.train], scenario.rounds)
    (tmp_path / "model.safetensors").write_bytes(model)
    write(read_table(scenario.folder / "american.parquet").to_pylist())

    tested = judge(model, [share.held_out], [share.history_rows])

    result = report("--since", "2013-10-07 09:00")["naive"]
    assert (tested.rows, tested.r_squared) == (result["rows"], pytest.approx(result["model"]["r_squared"]))
    assert all(tested.r_squared > rule["r_squared"] for rule in result["rules"].values())
    assert "does not beat" not in run("model", "evaluate", *MODEL).output
