"""A forecast returns its naive rule where that is better, stays within its bounds, and ignores the case of groups."""

import json

import numpy as np
import onnxruntime
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from node.base.findings.acceptance import FindingError, require_accepted
from node.base.messages import Message
from node.learning.backends import export_model
from node.learning.data.summary import summarize
from node.learning.evaluation.baseline import train_baseline
from node.learning.evaluation.feature_table import feature_table
from node.learning.evaluation.predict import interval_columns, predict
from node.learning.spec.families import Feature

pytestmark = pytest.mark.tier("ci")

LENGTH = 300
HORIZON = 4
TIMES = np.arange(LENGTH)
NOISE = np.random.default_rng(0).normal(size=LENGTH).round(2)
STEPS = {"step": 1, "every_step": True, "features": [{"columns": ["y"], "last": True}]}
HISTORY = STEPS | {"naive": {"rule": "last", "smallest_unit": 0.01}}
TREES = {"model": {"kind": "trees", "learning_rate": 0.5}}
LINEAR = {
    "model": {"kind": "logistic"},
    "training": {"epochs": 5, "batch_rows": 32, "optimiser": "adam", "learning_rate": 0.05},
}


def recipe(history, **changes):
    fields = {
        "label": {"kind": "numeric", "name": "y"},
        "columns": [{"kind": "boolean", "name": "open"}],
        "group": "shop",
        "time": "t",
        "horizon": HORIZON,
        "history": history,
        "seed": 0,
    }
    return json.dumps(fields | TREES | changes).encode()


@pytest.fixture
def write(tmp_path):
    def written(values, shops="north", times=TIMES):
        path = tmp_path / "log.parquet"
        count = len(values)
        pq.write_table(
            pa.table(
                {"shop": np.resize(shops, count), "t": times[:count], "open": times[:count] % 2 == 0, "y": values}
            ),
            path,
        )
        return path

    return written


def forecast(model, data):
    """The future steps, and the notes by their codes."""
    notes = []
    values = predict(model, data, notes.append, future=True)
    return values, {Message(note).code: note for note in notes}


def onnx_forecasts(model, data):
    table = feature_table(model, data, print, for_onnx=True)
    inputs = {name: table[name].to_numpy().reshape(-1, 1) for name in table.column_names}
    return onnxruntime.InferenceSession(export_model(Feature.ONNX, model)).run(None, inputs)[0].ravel()


@pytest.mark.parametrize("family", [TREES, LINEAR])
def test_rule_replaces_a_model_that_loses(write, family):
    rising = 1000 + 3 * TIMES + NOISE
    new, old = (
        train_baseline(recipe(HISTORY | {"fallback": falls_back}, **family), [write(rising)], 10)
        for falls_back in (True, False)
    )
    values, notes = forecast(new, write(rising))
    assert values == forecast(old, write(rising))[0]
    assert "naive-rule-used" not in notes

    level = 1500 + NOISE
    values, notes = forecast(new, data := write(level))

    assert values == [level[-1]] * HORIZON != forecast(old, data)[0]
    assert notes["naive-rule-used"].startswith("4 of 4 forecasts are those of the naive rule (last known value)")
    assert onnx_forecasts(new, data)[HORIZON:] == pytest.approx(level[:-HORIZON])


def test_each_step_has_its_own_winner(write):
    # It repeats after four rows, so the rule is exact at the last step, and poor at the first.
    sawtooth = 100.0 + 3 * (TIMES % HORIZON)
    data = write(sawtooth + NOISE / 10)
    model, plain = (train_baseline(recipe(HISTORY | own), [data], 5) for own in ({"fallback": True}, {}))

    values, _ = forecast(model, write(sawtooth))

    own, _ = forecast(plain, write(sawtooth))
    assert values[0] == own[0] != sawtooth[-1]
    assert values[-1] == sawtooth[-1] != own[-1]


def test_few_rows_keep_the_model(write):
    model = train_baseline(recipe(HISTORY | {"fallback": True}), [write(1000 + 3 * TIMES + NOISE)], 10)

    assert "naive-rule-used" not in forecast(model, write(1500 + NOISE[:95]))[1]
    assert "naive-rule-used" in forecast(model, write(1500 + NOISE[:100]))[1]


def test_intervals_of_the_rule_come_from_its_own_errors(write):
    model = train_baseline(recipe(HISTORY | {"fallback": True}), [write(1000 + 3 * TIMES + NOISE)], 10)
    level = 1500 + NOISE
    data = write(level)

    bounds, _ = interval_columns(model, data, predict(model, data), 0.8, print)

    is_covered = (np.array(bounds["y_lower"][-60:]) <= level[-60:]) & (level[-60:] <= np.array(bounds["y_upper"][-60:]))
    assert is_covered.mean() == pytest.approx(0.8, abs=0.04)


@pytest.mark.parametrize("family", [TREES, LINEAR])
@pytest.mark.parametrize("history", [HISTORY, STEPS])
def test_forecasts_are_clipped_to_the_bounds(write, family, history):
    data = write(3.0 * (LENGTH - 1 - TIMES))
    free, bounded = (
        train_baseline(recipe(history | bounds, **family), [data], 3)
        for bounds in ({}, {"minimum": 200, "maximum": 700})
    )

    expected = np.clip(predict(free, data), 200, 700)

    assert (expected.min(), expected.max()) == (200, 700)
    assert predict(bounded, data) == pytest.approx(expected)
    assert onnx_forecasts(bounded, data) == pytest.approx(expected, rel=1e-5)


def test_intervals_of_a_count_are_not_negative(write):
    data = write(np.random.default_rng(0).poisson(1, LENGTH))
    lowest = []
    for bounds in ({}, {"minimum": 0}):
        model = train_baseline(recipe(HISTORY | bounds), [data], 3)
        lowest.append(min(interval_columns(model, data, predict(model, data), 0.9, print)[0]["y_lower"][20:]))

    assert lowest[0] < lowest[1] == 0


def test_labels_beyond_the_bounds_stop_approvals_and_predictions(write):
    bounded = recipe(HISTORY | {"minimum": 0})
    model = train_baseline(bounded, [write(np.abs(NOISE))], 1)

    assert "out-of-range" not in forecast(model, write(np.where(TIMES == 7, -1, np.abs(NOISE))))[1]
    assert "violate the forecast's bounds, 0 <= y" in forecast(model, write(NOISE))[1]["out-of-range"]
    assert list(summarize(bounded, write(NOISE))[0]["outside"]) == ["y"]


def test_small_count_is_not_taken_for_another_unit(write):
    counts = np.random.default_rng(0).poisson(2, LENGTH)
    history = STEPS | {"naive": {"rule": "last", "smallest_unit": 1}}
    model = train_baseline(recipe(history), [write(500 + counts)], 1)

    assert "out-of-range" not in forecast(model, write(counts))[1]
    assert "out-of-range" in forecast(model, write((500 + counts) / 1000))[1]


def test_spellings_of_a_group_are_one_series(write):
    values, typed = 50 + NOISE.cumsum(), np.where(TIMES < 200, "north", "North")
    folding = recipe(HISTORY, fold_groups=True)
    model = train_baseline(folding, [write(values)], 2)
    expected, _ = forecast(model, write(values))

    merged, notes = forecast(model, write(values, typed))

    assert merged == expected
    assert "rows 1 and 201 ('north' and 'North')" in notes["group-spellings-merged"]
    assert train_baseline(folding, [write(values, typed)], 2) == model


def test_older_model_stops_on_two_spellings(write):
    values, typed = 50 + NOISE.cumsum(), np.where(TIMES < 200, "north", "North")
    model = train_baseline(recipe(HISTORY), [write(values)], 1)

    separate, notes = forecast(model, write(values, typed))

    assert len(separate) == 2 * HORIZON
    with pytest.raises(FindingError, match=r"(?s)'north' and 'North'.*--accept group-spellings-differ:shop"):
        require_accepted(notes.values())
    with pytest.raises(FindingError, match="rows 1 and 201 have two spellings"):
        require_accepted(summarize(recipe(HISTORY), write(values, typed))[0]["notes"])


def test_only_a_log_with_another_step_stops(write):
    model = train_baseline(recipe(HISTORY), [write(NOISE)], 1)
    sparse = np.random.default_rng(0).geometric(0.3, LENGTH).cumsum()

    assert "step-differs" in forecast(model, write(NOISE, times=7 * TIMES))[1]
    require_accepted(forecast(model, write(NOISE, times=sparse))[1].values())
