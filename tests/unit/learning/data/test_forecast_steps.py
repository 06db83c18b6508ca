"""The inputs, targets and weights of a forecast of every step, against their definitions."""

from collections import Counter
from itertools import compress
from statistics import fmean

import numpy as np
import pytest
from numpy.testing import assert_allclose, assert_array_equal

from node.base.ml.ports import LearnerError
from node.learning.data.anchors import targets_of
from node.learning.data.features import weights_of
from node.learning.data.history.features import at_step
from node.learning.data.table import read_rows
from node.learning.spec.job import JobSpec
from node.learning.trees.table import table_of

pytestmark = pytest.mark.tier("release")

HORIZON = 5
RULES = [{"rule": "last"}, {"rule": "seasonal", "span": 3}, {"rule": "mean", "span": 4}]
PRIVATE = {"epsilon": 1, "rounds": 1, "unit": "g"}


def recipe_of(rule=None, step=1, features=None, **fields):
    history = {"step": step, "every_step": True, "features": [{"columns": ["y"], "last": True} | (features or {})]}
    recipe = {
        "label": {"kind": "numeric", "name": "y", "range": [0, 100]},
        "columns": [{"kind": "numeric", "name": "x", "range": [0, 100]}],
        "model": {"kind": "logistic"},
        "training": {"epochs": 1, "batch_rows": 32, "optimiser": "adam", "learning_rate": 0.1},
        "seed": 0,
        "group": "g",
        "time": "t",
        "horizon": HORIZON,
        "history": history if rule is None else history | {"naive": rule | {"smallest_unit": 0.5}},
    }
    return JobSpec.from_json(recipe | fields).recipe


@pytest.fixture
def read(tmp_path):
    def read(recipe, log, *, labelled=True):
        """`log` has a group, a time and a label for each row. x equals the label."""
        lines = [f"{group},{time},{label},{label}\n" for group, time, label in log]
        (tmp_path / "log.csv").write_text("".join(["g,t,x,y\n", *lines]))
        return read_rows(recipe, tmp_path / "log.csv", labelled=labelled)

    return read


def random_log(seed):
    """Shuffled rows with gaps, some of which are repeated."""
    random = np.random.default_rng(seed)
    log = [(group, time, int(random.integers(9))) for group in "ab" for time in range(40) if random.random() < 0.8]
    log += log[::7]
    return [log[index] for index in random.permutation(len(log))]


def naive_forecast(rule, series, time, step):
    known = {earlier: value for earlier, value in series.items() if earlier <= time - step}
    if not known:
        return np.nan
    last = known[max(known)]
    if rule["rule"] == "seasonal":
        return known.get(next(t for t in range(time, -99, -rule["span"]) if t <= time - step), last)
    if rule["rule"] == "mean":
        return fmean([value for t, value in known.items() if t > time - step - rule["span"]] or [last])
    return last


def past_errors(rule, series, until):
    errors = {}
    for time in sorted(t for t in series if min(series) < t <= until):
        step = HORIZON if time - min(series) >= HORIZON else 1
        errors[time] = series[time] - naive_forecast(rule, series, time, step)
    return errors


@pytest.mark.parametrize("rule", RULES)
@pytest.mark.parametrize("seed", range(3))
def test_inputs_and_targets_match_their_definitions(read, rule, seed):
    recipe, log = recipe_of(rule, features={"recent": [2], "lags": [2], "mean": [6]}), random_log(seed)

    rows = read(recipe, log)

    targets = targets_of(recipe, rows, rows.labels)
    assert not np.isnan(targets).any()
    assert rows.unlabelled <= 3 * HORIZON
    for row, (group, time, label) in enumerate(compress(log, rows.kept)):
        series = {t: value for g, t, value in log if g == group}
        step = int(rows.numeric["y_step"][row])
        start = naive_forecast(rule, series, time, step)
        errors = past_errors(rule, series, time - step)
        overall = fmean(map(abs, errors.values() or [0]))
        recent = [abs(error) for t, error in errors.items() if t > time - step - 3 * HORIZON]
        scale = min(overall, fmean(recent or [overall])) + 0.5
        levels = {
            "y_last": naive_forecast({"rule": "last"}, series, time, step),
            "y_recent_2": series.get(time - step - 2, np.nan),
            "y_lag_2": series.get(time - step - step % 2, np.nan),
            "y_mean_6": fmean([v for t, v in series.items() if time - step - 6 < t <= time - step] or [np.nan]),
        }
        expected = {name: (value - start) / scale for name, value in levels.items()}
        expected |= {"y_start": start, "y_scale": scale, "y_error": errors[max(errors)] / scale if errors else np.nan}
        assert_allclose([rows.numeric[name][row] for name in expected], list(expected.values()), atol=1e-12)
        assert_allclose(targets[row], (label - start) / scale)


@pytest.mark.parametrize("rule", RULES)
def test_scale_of_a_series_that_has_ended_is_the_smallest_unit(read, rule):
    values = [*np.random.default_rng(0).integers(100, size=100), *[0] * 40]

    scales = read(recipe_of(rule), [("a", time, value) for time, value in enumerate(values)]).numeric["y_scale"]

    assert scales[-50] > 10
    assert scales[-1] == pytest.approx(0.5)


def test_step_depends_only_on_the_seed_the_group_and_the_time(read):
    log = [(group, time, 1) for group in "ab" for time in range(1000)]
    steps = read(recipe_of(), log).numeric["y_step"]

    others = read(recipe_of(), [("c", 5, 0), *((group, time, time) for group, time, _ in log[::-3])]).numeric["y_step"]

    assert_array_equal(others[1:], steps[::-3])
    assert Counter(steps) == pytest.approx(dict.fromkeys(range(1, HORIZON + 1), 400), abs=60)
    assert np.mean(steps[:1000] == steps[1000:]) < 0.3
    assert np.mean(steps == read(recipe_of(seed=1), log).numeric["y_step"]) < 0.3


def test_rows_after_the_last_label_start_from_it(read):
    log = [("old", time, 50) for time in range(20)] + [("new", 0, 7), *(("new", time, "") for time in (1, 2, 5, 9))]

    rows = read(recipe_of(RULES[1]), log, labelled=False)

    assert_array_equal(rows.numeric["y_step"], [HORIZON] * 21 + [1, 2, 5, 5])
    assert_array_equal(rows.numeric["y_start"][21:], [7] * 4)


def test_log_without_any_history_is_refused(read):
    with pytest.raises(LearnerError, match="no series has a y early enough"):
        read(recipe_of(RULES[0]), [(group, 1, 5) for group in "abc"])


def test_scale_is_a_capped_weight_unless_the_job_is_private(read):
    log = [(f"g{group}", time, time % 2 * (1 if group else 1000)) for group in range(30) for time in range(20)]
    recipe, private = recipe_of(RULES[0]), recipe_of(RULES[0], privacy=PRIVATE)
    rows = read(recipe, log)
    scales = rows.numeric["y_scale"]

    for weights in (weights_of(recipe, rows), table_of(recipe, rows).weights):
        assert_allclose(weights, np.minimum(scales / scales.mean(), 10))
        assert weights.max() == 10
    assert weights_of(private, read(private, log)) is None


@pytest.mark.parametrize("rule", RULES)
def test_private_group_cannot_affect_another(read, rule):
    recipe, log = recipe_of(rule, features={"mean": [6]}, privacy=PRIVATE), random_log(0)
    other = [("0", time / 3, 1e30 * (time % 2)) for time in range(50)]

    alone, together = read(recipe, log), read(recipe, other + log)

    for name, values in alone.numeric.items():
        assert_array_equal(together.numeric[name][-alone.count :], values)


@pytest.mark.parametrize("zone", ["none", "Europe/Berlin"])
@pytest.mark.parametrize("step", [1, 2, 4, 6])
def test_no_row_sees_ahead_within_the_repeated_autumn_hour(read, zone, step):
    columns = [{"kind": "numeric", "name": "x"}, {"kind": "date", "name": "t", "parts": ["hour"], "zone": zone}]
    features = {"recent": ["15min"], "lags": ["30min"], "max": ["2h"]}
    recipe = recipe_of(step="15min", features=features, horizon="90min", columns=columns)
    clock = [f"2024-10-27 {hour:02}:{minute:02}" for hour in (0, 1, 2, 2, 3, 4) for minute in (0, 15, 30, 45)]
    log = [("a", time, number) for number, time in enumerate(clock)]

    rows = at_step(recipe, read(recipe, log), step)

    # The label counts the quarters of an hour that have passed.
    for name in ("x", "y_last", "y_recent_15min", "y_lag_30min", "y_max_2h"):
        assert not (rows.numeric[name] > rows.labels - step).any()
    assert rows.numeric["y_last"][-1] == rows.labels[-1] - step


@pytest.mark.parametrize(
    ("hour", "last_value", "rule"),
    [(12, 3, "lags use their mean. "), (2, 1, "lags use their mean, except at night, when they count as a gap. ")],
)
def test_note_says_what_lags_take_from_repeated_times(read, hour, last_value, rule):
    columns = [{"kind": "date", "name": "t", "parts": ["hour"], "zone": "none"}]
    recipe = recipe_of(step="1h", horizon="1h", columns=columns)
    times = [f"2024-10-27 {hour + offset:02}:00" for offset in (-1, 0, 0, 1)]

    rows = read(recipe, [("a", time, label) for time, label in zip(times, (1, 2, 4, 9), strict=True)])

    assert rows.numeric["y_last"][-1] == last_value
    assert [note for note in rows.notes if rule in note]
