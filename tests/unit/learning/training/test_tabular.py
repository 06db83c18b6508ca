"""The piecewise-linear encoding of numeric columns, and the calendar features of date columns."""

import json
from datetime import UTC, datetime, timedelta

import numpy as np
import onnxruntime
import pytest
import safetensors.torch
import torch
from hypothesis import given
from hypothesis import strategies as st

from node.base.ml.ports import LearnerError
from node.learning.backends import export_model
from node.learning.data.features import features_of, statistics_of, training_data
from node.learning.data.rows import Rows
from node.learning.data.table import read_rows
from node.learning.evaluation.baseline import train_baseline
from node.learning.export.state_dict import write_state_dict
from node.learning.spec.families import Feature
from node.learning.spec.job import JobSpec
from node.learning.spec.modelfile import open_model
from node.learning.spec.preprocessing import prepare, read_preprocessing
from node.learning.spec.statistics import Scaling, combine
from node.learning.training.embedding import LOOKUP_BINS_MIN, LOOKUP_ROWS_MIN, PiecewiseLinear
from node.learning.training.initialization import initial_parameters
from node.learning.training.local import train_rounds
from node.learning.training.model import load, predictions

pytestmark = pytest.mark.tier("ci")

NUMBER = {"kind": "numeric", "name": "x", "range": [-5, 5]}
DATE = {"kind": "date", "name": "at", "parts": ["month", "weekday", "hour"]}


def recipe_json(*columns, bins=6, **fields):
    recipe = {
        "label": {"kind": "numeric", "name": "y", "range": [-5, 5]},
        "columns": columns,
        "model": {"kind": "mlp", "hidden": [8], "bins": bins},
        "training": {"epochs": 2, "batch_rows": 64, "optimiser": "adam", "learning_rate": 0.01},
        "seed": 0,
    }
    return json.dumps(recipe | fields).encode()


def unscaled(*columns, bins=6):
    recipe = JobSpec.parse(recipe_json(*columns, bins=bins)).recipe
    return prepare(recipe, Scaling({column.name: (0.0, 1.0) for column in recipe.numeric}, {}))


@pytest.fixture(scope="module")
def table(tmp_path_factory):
    """A file with missing values and times from 1895 to 2115, and the same columns as ONNX inputs."""
    rng = np.random.default_rng(0)
    edges = ["1900-02-28 23:59:59", "1900-03-01", "1969-12-31 23:59:59", "2000-02-29", "2000-03-01", "2100-03-01"]
    times = [datetime.fromisoformat(text).replace(tzinfo=UTC) for text in edges]
    times += [times[2] + timedelta(seconds=int(step)) for step in rng.integers(-75 * 31e6, 145 * 31e6, 400)]
    numbers = rng.normal(0, 2, len(times)) ** 3
    lines = [f"{time:%Y-%m-%d %H:%M:%S},{x},{np.sin(x)}" for time, x in zip(times, numbers, strict=True)]
    path = tmp_path_factory.mktemp("table") / "rows.csv"
    path.write_text("\n".join(["at,x,y", *lines, ",,0"]))
    inputs = {"at": [time.timestamp() for time in times], "x": list(numbers)}
    return path, {name: np.array([*values, np.nan]).reshape(-1, 1) for name, values in inputs.items()}


def test_each_bin_holds_the_fraction_of_it_between_zero_and_the_value():
    encode = PiecewiseLinear(unscaled(NUMBER))
    encoded = encode(torch.tensor([[1.5, 0], [-1.25, 0], [9, 0], [0, 1]]))
    assert encoded.tolist() == [
        [1.5, 0, 0, 0, 0, 1, 0.5, 0],
        [-1.25, 0, 0, -0.25, -1, 0, 0, 0],
        [9, 0, 0, 0, 0, 1, 1, 1],
        [0, 1, 0, 0, 0, 0, 0, 0],
    ]


@given(st.lists(st.floats(-6, 6, width=32) | st.integers(-4, 4) | st.just(np.nan), min_size=5, max_size=60))
def test_no_bin_is_trained_on_fewer_than_five_rows(values):
    rows = Rows(len(values), {"x": np.array(values, np.float64)}, {}, np.arange(len(values)) / 10, ())
    features, _, _ = training_data(unscaled(NUMBER), rows)
    present = features[:, 0][features[:, 0] != 0]
    inside = [np.count_nonzero((low < present) & (present < low + 1)) for low in range(-3, 3)]
    assert all(count == 0 or count >= 5 for count in (*inside, sum(present > 3), sum(present < -3)))


@pytest.mark.parametrize(("low", "high"), [(-5, 5), (-1, 2), (1, 2), (-2, -1), (0, 0), (4, 5)])
@pytest.mark.parametrize("bins", [48, 192])
def test_lookup_has_the_outputs_and_gradients_of_the_product_with_all_bins(low, high, bins):
    preprocessing = unscaled(NUMBER, DATE, NUMBER | {"name": "z"}, bins=bins)
    generator = torch.Generator().manual_seed(0)
    network = load(preprocessing, torch.randn(preprocessing.length, generator=generator).numpy().tobytes()).double()
    encode, layer = network.embedding, network.layers[0]
    inputs = low + (high - low) * torch.rand(40, preprocessing.width, generator=generator, dtype=torch.float64)
    # An eighth is a whole number of bins, so these are on edges.
    inputs[:20] = (8 * inputs[:20]).round() / 8
    signal = torch.randn(40, 8, generator=generator, dtype=torch.float64)

    expected, actual = layer(encode(inputs)), encode.look_up(layer, inputs)

    torch.testing.assert_close(actual, expected)
    gradients = [torch.autograd.grad(outputs, (layer.weight, layer.bias), signal) for outputs in (actual, expected)]
    torch.testing.assert_close(*gradients)
    # Adam would turn rounding errors in a bin without rows into full steps.
    assert torch.equal(gradients[0][0] == 0, gradients[1][0] == 0)


@pytest.mark.parametrize("value", [np.nan, np.inf, -np.inf, 1e30])
def test_an_extreme_value_changes_only_its_own_row_in_a_lookup(value):
    preprocessing = unscaled(NUMBER, bins=LOOKUP_BINS_MIN)
    generator = torch.Generator().manual_seed(0)
    network = load(preprocessing, torch.randn(preprocessing.length, generator=generator).numpy().tobytes()).double()
    encode, layer = network.embedding, network.layers[0]
    inputs = torch.randn(10, preprocessing.width, generator=generator, dtype=torch.float64)
    inputs[3, 0] = value

    torch.testing.assert_close(encode.look_up(layer, inputs), layer(encode(inputs)), equal_nan=True)


def test_predictions_of_a_large_batch_equal_those_of_single_rows():
    preprocessing = unscaled(NUMBER, bins=LOOKUP_BINS_MIN)
    rng = np.random.default_rng(0)
    parameters = rng.normal(0, 0.2, preprocessing.length).astype("<f4").tobytes()
    features = rng.normal(0, 2, (LOOKUP_ROWS_MIN, preprocessing.width)).astype(np.float32)

    together = predictions(preprocessing, parameters, features)

    assert load(preprocessing, parameters).embedding.prefers_lookup(torch.from_numpy(features))
    alone = [predictions(preprocessing, parameters, row[None]).item() for row in features[:20]]
    assert together[:20] == pytest.approx(alone, abs=1e-5)


def test_the_limit_sets_the_interval_that_the_bins_divide():
    recipe = JobSpec.parse(recipe_json(NUMBER, model={"kind": "mlp", "hidden": [8], "bins": 4, "bins_limit": 8})).recipe
    encode = PiecewiseLinear(prepare(recipe, Scaling({"x": (0.0, 1.0), "y": (0.0, 1.0)}, {})))
    assert encode(torch.tensor([[6.0, 0]])).tolist() == [[6, 0, 0, 0, 1, 0.5]]


def test_only_the_values_of_sparse_bins_are_moved():
    values = np.array([-9, -1.9, -1.7, -1.5, -1.3, -1.1, 0.1, 0.3, 0.5, 0.7, 0.9, 2.5], np.float32)
    features, _, _ = training_data(unscaled(NUMBER), Rows(12, {"x": values}, {}, np.arange(12.0), ()))
    assert features[:, 0].tolist() == [values[1], *values[1:-1], values[-2]]


def test_a_recipe_without_bins_is_encoded_as_before():
    assert JobSpec.parse(recipe_json(NUMBER, bins=0)).recipe.model.model_dump() == {"kind": "mlp", "hidden": (8,)}


@pytest.mark.parametrize(
    ("recipe", "message"),
    [
        (recipe_json(NUMBER, bins=5), "multiple of 2"),
        (recipe_json(DATE | {"parts": []}), "parts"),
        (recipe_json(DATE | {"parts": ["hour", "hour"]}), "must be unique"),
        (recipe_json(DATE | {"parts": ["year"]}), "'month', 'weekday' or 'hour'"),
    ],
)
def test_invalid_settings_are_rejected(recipe, message):
    with pytest.raises(LearnerError, match=message):
        JobSpec.parse(recipe)


@pytest.mark.parametrize(
    ("cell", "month", "weekday", "hour"),
    [("2024-02-29 23:59", 1, 3, 23), ("31.12.1969", 11, 2, 0), ("2024-01-01T00:30:00+02:00", 11, 6, 22)],
)
def test_a_date_sets_its_month_weekday_and_hour(tmp_path, cell, month, weekday, hour):
    (tmp_path / "rows.csv").write_text(f"at,y\n{cell},1\n,2\n")
    preprocessing = unscaled(DATE)
    features = features_of(preprocessing, read_rows(preprocessing.recipe, tmp_path / "rows.csv", labelled=True))
    assert [np.flatnonzero(row).tolist() for row in features] == [[month, 12 + weekday, 19 + hour], [43]]


def test_a_cell_that_is_not_a_date_is_rejected(tmp_path):
    (tmp_path / "rows.csv").write_text("at,y\n2024-01-31,1\n2024-02-01,1\n2024-02-30,2\n")
    with pytest.raises(LearnerError, match="Column at, row 3: not a date"):
        read_rows(unscaled(DATE).recipe, tmp_path / "rows.csv", labelled=True)


@pytest.mark.parametrize("columns", [(DATE, NUMBER), (DATE,)])
def test_the_onnx_graph_matches_predict(table, columns):
    path, inputs = table
    file = train_baseline(recipe_json(*columns, bins=32), [path], 1)
    preprocessing, parameters = read_preprocessing(open_model(file)[0]), open_model(file)[1]
    features = features_of(preprocessing, read_rows(preprocessing.recipe, path, labelled=False))
    session = onnxruntime.InferenceSession(export_model(Feature.ONNX, file))
    inputs = {column["name"]: inputs[column["name"]] for column in columns}
    (outputs,) = session.run(None, inputs)
    np.testing.assert_allclose(outputs[:, 0], predictions(preprocessing, parameters, features), atol=1e-5)
    with pytest.raises(Exception, match="a date is out of range"):
        session.run(None, inputs | {"at": inputs["at"] * 1000})


def test_the_state_dict_has_only_the_layers(table):
    state = safetensors.torch.load(write_state_dict(train_baseline(recipe_json(NUMBER), [table[0]], 1)))
    assert {name: tuple(value.shape) for name, value in state.items()} == {
        "layers.0.weight": (8, 2 + 6),
        "layers.0.bias": (8,),
        "layers.1.weight": (1, 8),
        "layers.1.bias": (1,),
    }


def test_a_private_job_trains_the_weights_of_bins_and_dates(table):
    recipe = JobSpec.parse(recipe_json(DATE, NUMBER, privacy={"epsilon": 4.0, "rounds": 1})).recipe
    rows = read_rows(recipe, table[0], labelled=True)
    preprocessing = prepare(recipe, combine(recipe, {"a": statistics_of(recipe, rows)}))
    initial = initial_parameters(preprocessing)
    features, labels, _ = training_data(preprocessing, rows)
    (trained,) = train_rounds(preprocessing, initial, features, labels, 1, add_noise=False)
    before, after = (np.frombuffer(each, "<f4")[8 : 8 + 8 * 52].reshape(8, 52) for each in (initial, trained))
    assert (before != after).any(0).all()
