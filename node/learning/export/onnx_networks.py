"""The part of an ONNX graph that computes a logistic model, an MLP or a program, from raw columns."""

from pathlib import Path
from typing import Any, Final

import numpy as np
from onnx import TensorProto, compose, helper

from node.base.buffers.views import Buffer
from node.learning.data.binning import bins_of, edges_of
from node.learning.export.onnx_columns import MISSING, booleans, category_codes, date_parts, numbers
from node.learning.export.onnx_graph import Graph
from node.learning.export.onnxfile import OPSET
from node.learning.export.tracing import trace
from node.learning.spec.columns import PART_SIZES, Boolean, Categorical, Column, Date, Numeric
from node.learning.spec.modelfile import finite_parameters
from node.learning.spec.models import Logistic, Program
from node.learning.spec.preprocessing import Preprocessing

EXAMPLES: Final = "examples"


def network_outputs(graph: Graph, preprocessing: Preprocessing, parameters: Buffer, sample: Path | None) -> str:
    """Add the inputs and the model. A program with `load_data` needs `sample` to determine the input shape."""
    if isinstance(preprocessing.recipe.model, Program):
        return program(graph, trace(preprocessing, parameters, sample, OPSET), encoded_columns(graph, preprocessing))
    features = encoded_columns(graph, preprocessing)
    assert features is not None, "only a program can have no columns"
    return network(graph, preprocessing, parameters, features)


def encoded_columns(graph: Graph, preprocessing: Preprocessing) -> str | None:
    """Add the columns' inputs and their features, matching `features.features_of`. None without columns."""
    parts = [part for column in preprocessing.recipe.inputs for part in _column(graph, preprocessing, column)]
    return graph.with_checks(graph.add("Concat", parts, axis=1)) if parts else None


def network(graph: Graph, preprocessing: Preprocessing, parameters: Buffer, features: str) -> str:
    """Add the layers of a logistic or MLP model. The result has shape (rows, outputs)."""
    flat = finite_parameters(preprocessing, parameters, "The model")
    tensors, start = {}, 0
    for tensor in preprocessing.layout:
        tensors[tensor.name] = flat[start : start + tensor.length].reshape(tensor.shape)
        start += tensor.length
    if preprocessing.recipe.bins and preprocessing.numeric_features:
        embed = _triangular if isinstance(preprocessing.recipe.model, Logistic) else _embedding
        features = embed(graph, preprocessing, features)
    count = len(tensors) // 2
    for layer in range(count):
        weight, bias = (tensors[f"layers.{layer}.{part}"] for part in ("weight", "bias"))
        inputs = [features, graph.constant(weight, np.float32), graph.constant(bias, np.float32)]
        features = graph.add("Gemm", inputs, transB=1)
        if layer < count - 1:
            features = graph.add("Relu", [features])
    return graph.add("Cast", [features], to=TensorProto.DOUBLE)


def program(graph: Graph, traced: Any, features: str | None) -> str:
    """Add a traced program, with a result of shape (rows, outputs). Without `features`, it reads `examples`."""
    inner = compose.add_prefix_graph(traced.graph, "program/")
    (first,), (last,) = inner.input, inner.output
    if features is None:
        graph.inputs.append(helper.make_value_info(EXAMPLES, first.type))
    for node in inner.node:
        # The metadata contains stack traces with local paths.
        node.ClearField("metadata_props")
    graph.nodes += [helper.make_node("Identity", [features or EXAMPLES], [first.name]), *inner.node]
    graph.constants += inner.initializer
    return graph.add("Cast", [last.name], to=TensorProto.DOUBLE)


def _column(graph: Graph, preprocessing: Preprocessing, column: Column) -> list[str]:
    match column:
        case Numeric():
            features, is_missing = _numeric(graph, preprocessing, column)
        case Categorical():
            features, is_missing = _categorical(graph, preprocessing, column)
        case Boolean():
            features, is_missing = _boolean(graph, preprocessing, column)
        case Date():
            features, is_missing = _date(graph, column)
    return [graph.float32(part) for part in ([*features, is_missing] if column.indicate_missing else features)]


def _numeric(graph: Graph, preprocessing: Preprocessing, column: Numeric) -> tuple[list[str], str]:
    values = numbers(graph, column)
    is_missing = graph.add("IsNaN", [values])
    if column.transform == "signed_log":
        logarithm = graph.add("Log", [graph.add("Add", [graph.add("Abs", [values]), graph.constant(1)])])
        values = graph.add("Mul", [graph.add("Sign", [values]), logarithm])
    scaling, clip = preprocessing.numeric[column.name], preprocessing.recipe.clip
    shifted = graph.add("Sub", [values, graph.constant(scaling.mean)])
    values = graph.add("Div", [shifted, graph.constant(scaling.scale)])
    values = graph.add("Clip", [values, graph.constant(-clip), graph.constant(clip)])
    return [graph.add("Where", [is_missing, graph.constant(0), values])], is_missing


def _categorical(graph: Graph, preprocessing: Preprocessing, column: Categorical) -> tuple[list[str], str]:
    code, code_of = category_codes(graph, preprocessing, column, distinguishes_missing=column.indicate_missing)

    def equals(*wanted: int) -> str:
        return graph.add("Equal", [code, graph.constant(wanted, np.int64)])

    selected = [code_of[category] for category in preprocessing.categories[column.name]]
    return [equals(*selected)] if selected else [], equals(MISSING)


def _boolean(graph: Graph, preprocessing: Preprocessing, column: Boolean) -> tuple[list[str], str]:
    values = booleans(graph, column)
    is_missing = graph.add("IsNaN", [values])
    # One zero per row, even if the column has no categories.
    feature = graph.add("Where", [is_missing, graph.constant(0), graph.constant(0)])
    for category, number, value in (("true", 1, 1.0), ("false", 0, -1.0)):
        if category in preprocessing.categories[column.name]:
            matches = graph.add("Equal", [values, graph.constant(number)])
            feature = graph.add("Where", [matches, graph.constant(value), feature])
    return [feature], is_missing


def _date(graph: Graph, column: Date) -> tuple[list[str], str]:
    # NaN equals no code, so a missing date sets no feature.
    codes = zip(column.parts, date_parts(graph, column), strict=True)
    features = [graph.add("Equal", [code, graph.constant(range(PART_SIZES[part]))]) for part, code in codes]
    return features, graph.add("IsNaN", [column.name])


def _embedding(graph: Graph, preprocessing: Preprocessing, features: str) -> str:
    """Append the bins of the numeric features, matching `embedding.PiecewiseLinear`."""
    bins = bins_of(preprocessing.recipe)
    scale, offsets, lows, highs = (
        graph.constant(value, np.float32) for value in (bins.scale, bins.offsets, bins.lows, bins.lows + 1)
    )
    indices = graph.constant([[index] for index in preprocessing.numeric_features], np.int64)
    positions = graph.add("Mul", [graph.add("Gather", [features, indices], axis=1), scale])
    encoded = graph.add("Min", [graph.add("Max", [graph.add("Sub", [positions, offsets]), lows]), highs])
    return graph.add("Concat", [features, graph.add("Flatten", [encoded])], axis=1)


def _triangular(graph: Graph, preprocessing: Preprocessing, features: str) -> str:
    """Append the features of a linear model's bins, matching `embedding.Triangular`."""
    edges = edges_of(preprocessing.recipe)
    scale = graph.constant(bins_of(preprocessing.recipe).scale, np.float32)
    lowest, highest, one = (graph.constant(value, np.float32) for value in (edges[0], edges[-1], 1))
    indices = graph.constant([[index] for index in preprocessing.numeric_features], np.int64)
    positions = graph.add("Mul", [graph.add("Gather", [features, indices], axis=1), scale])
    positions = graph.add("Min", [graph.add("Max", [positions, lowest]), highest])
    distances = graph.add("Abs", [graph.add("Sub", [positions, graph.constant(edges, np.float32)])])
    encoded = graph.add("Relu", [graph.add("Sub", [one, distances])])
    return graph.add("Concat", [features, graph.add("Flatten", [encoded])], axis=1)
