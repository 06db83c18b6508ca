"""Exports a model and its preprocessing as a self-contained ONNX graph. Requires the `onnx` extra.

The graph has one input of shape (rows, 1) per column: doubles for numbers, strings for categories, and doubles (1 or 0)
for booleans. A date is a double too: the seconds since 1970-01-01 on the clock of the column's zone, or else in UTC.
NaN or an empty string marks a missing value.
A program with `load_data` instead has the single input `examples`, in the format that `load_data` returns.
History features are inputs too, and the metadata property `history` defines them.

Values are interpreted as in `table.read_rows`, and a run fails on any value that it would reject.
"""

from collections.abc import Callable
from typing import Any, Final

import onnx
from onnx import TensorProto, helper

from node.learning.export.onnx_graph import Graph
from node.learning.spec.columns import Numeric, Survival, zones_of
from node.learning.spec.history import Derived
from node.learning.spec.history_text import history_definitions
from node.learning.spec.preprocessing import Preprocessing
from node.learning.spec.privacy import describe_privacy

OPSET: Final = 20
"""The first opset with RegexFullMatch."""
IR_VERSION: Final = 10
"""The IR version that PyTorch's exporter writes."""


def write_onnx(preprocessing: Preprocessing, add_model: Callable[[Graph], str], *, is_standardized: bool) -> bytes:
    """Return an ONNX model with the same outputs as `predict`. Raises `LearnerError`.

    `add_model` adds the inputs and the model to a graph, and returns its logits or values. `is_standardized` says
    whether those values are standardized rather than in the label's units.
    """
    graph = Graph()
    output = _prediction(graph, preprocessing, add_model(graph), is_standardized)
    model = helper.make_model(
        helper.make_graph(graph.nodes, "lepton", graph.inputs, [output], graph.constants),
        opset_imports=[helper.make_opsetid("", OPSET)],
        ir_version=IR_VERSION,
        producer_name="lepton",
    )
    properties = {
        "classes": "\n".join(preprocessing.recipe.classes),
        "privacy": describe_privacy(preprocessing.recipe),
        "history": "\n".join(f"{name}: {text}" for name, text in history_definitions(preprocessing.recipe).items()),
        "zones": "\n".join(f"{name}: {zone}" for name, zone in zones_of(preprocessing.recipe.columns).items()),
        "fine_tuned_from": preprocessing.fine_tuned_from,
    }
    helper.set_model_props(model, {name: text for name, text in properties.items() if text})
    onnx.checker.check_model(model)
    content: bytes = model.SerializeToString()
    return content


def _prediction(graph: Graph, preprocessing: Preprocessing, outputs: str, is_standardized: bool) -> Any:
    """Add the graph's output: a probability, class probabilities, a regression value or a risk score."""
    recipe = preprocessing.recipe
    if isinstance(recipe.label, Survival):
        graph.add("Identity", [outputs])
        return _output(graph, f"{recipe.label.event}_risk", 1)
    if recipe.classes:
        graph.add("Softmax", [outputs], axis=1)
        return _output(graph, f"{recipe.label_name}_probabilities", len(recipe.classes))
    if not isinstance(recipe.label, Numeric):
        graph.add("Sigmoid", [outputs])
        return _output(graph, f"{recipe.label_name}_probability", 1)
    values = graph.add("Identity", [outputs])
    if is_standardized:
        scaling = preprocessing.numeric[recipe.label.name]
        scaled = graph.add("Mul", [values, graph.constant(scaling.scale)])
        values = graph.add("Add", [scaled, graph.constant(scaling.mean)])
    # Trees with `relative` have added their anchor already.
    if recipe.anchor is not None and (is_standardized or recipe.naive is not None):
        is_missing = graph.add("IsNaN", [recipe.anchor.name])
        if recipe.naive is not None:
            scale = Derived(recipe.label_name, "scale", ()).name
            values = graph.add("Mul", [values, graph.add("Where", [is_missing, graph.constant(0), scale])])
        starts = graph.add("Where", [is_missing, graph.constant(preprocessing.label_scaling.mean), recipe.anchor.name])
        values = graph.add("Add", [values, starts])
    if recipe.label.transform == "signed_log":
        size = graph.add("Sub", [graph.add("Exp", [graph.add("Abs", [values])]), graph.constant(1)])
        values = graph.add("Mul", [graph.add("Sign", [values]), size])
    if recipe.history is not None and recipe.history.bounds is not None:
        low, high = recipe.history.bounds
        graph.add("Min", [graph.add("Max", [values, graph.constant(low)]), graph.constant(high)])
    return _output(graph, f"{recipe.label_name}_predicted", 1)


def _output(graph: Graph, name: str, width: int) -> Any:
    """Expose the last node's output as the graph output `name`."""
    graph.nodes[-1].output[0] = name
    return helper.make_tensor_value_info(name, TensorProto.DOUBLE, ["rows", width])
