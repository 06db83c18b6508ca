"""The part of an ONNX graph that computes a forest, from raw columns.

It moves all rows down one level at a time with ordinary tensor operators. The tree operators of `ai.onnx.ml` are not
used, because ONNX Runtime 1.21 takes time exponential in the depth to load their categorical splits.
"""

from dataclasses import dataclass
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray
from onnx import TensorProto, helper

from node.base.ml.ports import LearnerError
from node.learning.export.onnx_columns import booleans, category_codes, date_parts, numbers
from node.learning.export.onnx_graph import Graph
from node.learning.spec.columns import Boolean, Categorical, Date, Numeric
from node.learning.spec.forest import LEAF, Forest
from node.learning.spec.preprocessing import Preprocessing
from node.learning.trees.prediction import depth_of

GROUP_TREES: Final = 16
"""The trees that are evaluated together. A run's memory grows with this times the number of rows."""
TABLE_BYTES_MAX: Final = 2**30
"""An ONNX file must be smaller than 2 GiB."""


@dataclass(frozen=True, slots=True)
class _Nodes:
    """The nodes of all trees. A leaf leads to itself, and node 0 is a leaf that adds nothing."""

    roots: NDArray[np.int32]
    source: NDArray[np.int32]
    """The tested row of `_sources`."""
    threshold: NDArray[np.float32]
    """A row goes right if its value is at least this. NaN in leaves and categorical splits."""
    left: NDArray[np.int32]
    value: NDArray[np.float32]
    set_start: NDArray[np.int32]
    """Where a categorical split's entries in `goes_right` start: one for missing values, then one per category."""
    goes_right: NDArray[np.bool_]


def forest_outputs(graph: Graph, preprocessing: Preprocessing, forest: Forest) -> str:
    """Add the inputs and the trees. Returns doubles of shape (rows, outputs), with one output per named class."""
    nodes, outputs = _nodes_of(forest), len(forest.base)
    sources = _sources(graph, preprocessing, forest)
    rows = graph.add("Shape", [sources], start=1)
    base = graph.constant(np.array(forest.base)[:, None])
    base = graph.add("Expand", [base, graph.add("Concat", [graph.constant([1], np.int64), rows], axis=0)])
    group = outputs * max(1, GROUP_TREES // outputs)
    roots = np.pad(nodes.roots, (0, -len(nodes.roots) % group if forest.trees else group)).reshape(-1, group, 1)
    body = _group_body(graph, forest, nodes, sources, rows)
    margins = graph.add("Scan", [base, graph.constant(roots, np.int32)], body=body, num_scan_inputs=1)
    margins = graph.add("Transpose", [margins])
    if preprocessing.recipe.naive is None and (anchor := preprocessing.recipe.anchor) is not None:
        offsets = graph.add("Sub", [anchor.name, graph.constant(forest.base[0])])
        offsets = graph.add("Where", [graph.add("IsNaN", [anchor.name]), graph.constant(0), offsets])
        return graph.add("Add", [margins, offsets])
    if len(preprocessing.recipe.classes) == 2:
        # The forest has only the second class's log odds.
        return graph.add("Mul", [margins, graph.constant([0, 1])])
    return margins


def _sources(graph: Graph, preprocessing: Preprocessing, forest: Forest) -> str:
    """Add the features as `matrix.matrix_of` computes them, in float32 and of shape (2 * features, rows).

    Missing numbers are -inf in the first half and +inf in the second, so a comparison sends them the right way.
    Categories count from 1, and 0 is missing.
    """
    categories = {feature.column: feature.categories or () for feature in forest.features}
    values = []
    for column in preprocessing.recipe.inputs:
        match column:
            case Numeric():
                values.append(numbers(graph, column))
            case Boolean():
                values.append(booleans(graph, column))
            case Date():
                values += date_parts(graph, column)
            case Categorical():
                code, code_of = category_codes(graph, preprocessing, column, distinguishes_missing=False)
                # The last entry is for negative codes.
                positions = np.zeros(max(code_of.values(), default=0) + 2)
                for position, category in enumerate(categories[column.name], 1):
                    positions[code_of[category]] = position
                code = graph.add("Max", [code, graph.constant(-1, np.int64)])
                values.append(graph.add("Gather", [graph.constant(positions), code]))
    matrix = graph.add("Transpose", [graph.with_checks(graph.float32(graph.add("Concat", values, axis=1)))])
    is_missing = graph.add("IsNaN", [matrix])
    halves = [graph.add("Where", [is_missing, graph.constant(end, np.float32), matrix]) for end in (-np.inf, np.inf)]
    return graph.add("Concat", halves, axis=0)


def _group_body(graph: Graph, forest: Forest, nodes: _Nodes, sources: str, rows: str) -> Any:
    """Return a subgraph that takes the margins, of shape (outputs, rows), and a group's roots, and adds its trees."""
    first, margins, roots = len(graph.nodes), "lepton/margins", "lepton/roots"
    source, threshold, left, value, set_start, goes_right = (
        graph.constant(table, table.dtype) if len(table) else ""
        for table in (nodes.source, nodes.threshold, nodes.left, nodes.value, nodes.set_start, nodes.goes_right)
    )

    def look_up(table: str, indices: str) -> str:
        # On flat tensors, this is several times faster than Gather.
        return graph.add("GatherElements", [table, indices])

    def integers(name: str) -> str:
        return graph.add("Cast", [name], to=TensorProto.INT32)

    flat = graph.constant([-1], np.int64)
    grid = graph.add("Concat", [graph.add("Shape", [roots], end=1), rows], axis=0)
    node = graph.add("Reshape", [graph.add("Expand", [roots, grid]), flat])
    # At least one level, so that the inputs' checks always run.
    for _ in range(max([1, *map(depth_of, forest.trees)])):
        tested = graph.add("Reshape", [look_up(source, node), grid], allowzero=1)
        values = graph.add("Reshape", [graph.add("GatherElements", [sources, tested]), flat])
        right = graph.add("GreaterOrEqual", [values, look_up(threshold, node)])
        if goes_right:
            # Other splits read from the start of the table, which is false for every value within these limits.
            limits = [graph.constant(end, np.float32) for end in (0, _categories_max(forest))]
            entry = graph.add("Add", [look_up(set_start, node), integers(graph.add("Clip", [values, *limits]))])
            right = graph.add("Or", [right, look_up(goes_right, entry)])
        node = graph.add("Add", [look_up(left, node), integers(right)])
    outputs = len(forest.base)
    shape = graph.add("Concat", [graph.constant([max(1, GROUP_TREES // outputs), outputs], np.int64), rows], axis=0)
    leaves = graph.add(
        "Reshape", [graph.add("Cast", [look_up(value, node)], to=TensorProto.DOUBLE), shape], allowzero=1
    )
    total = graph.add("Add", [margins, graph.add("ReduceSum", [leaves, graph.constant([0], np.int64)], keepdims=0)])
    body, graph.nodes[first:] = graph.nodes[first:], []
    inputs = [
        helper.make_tensor_value_info(margins, TensorProto.DOUBLE, [outputs, None]),
        helper.make_tensor_value_info(roots, TensorProto.INT32, [None, 1]),
    ]
    output = helper.make_tensor_value_info(total, TensorProto.DOUBLE, [outputs, None])
    return helper.make_graph(body, "trees", inputs, [output])


def _nodes_of(forest: Forest) -> _Nodes:
    starts = np.cumsum([1, *(len(tree.left) for tree in forest.trees)])
    source, set_start, left = (np.zeros(starts[-1], np.int32) for _ in range(3))
    threshold, value = np.full(starts[-1], np.nan, np.float32), np.zeros(starts[-1], np.float32)
    goes_right = bytearray(_categories_max(forest) + 1)
    for start, tree in zip(starts, forest.trees, strict=False):
        splits, own = np.flatnonzero(tree.left != LEAF), np.arange(len(tree.left))
        source[start + splits] = (tree.feature + len(forest.features) * ~tree.default_left)[splits]
        threshold[start + splits] = tree.threshold[splits]
        left[start + own] = start + np.where(tree.left == LEAF, own, tree.left)
        value[start + own] = tree.value
        for node, members in tree.right_categories.items():
            entries = np.zeros(len(forest.features[tree.feature[node]].categories or ()) + 1, np.bool_)
            entries[0] = not tree.default_left[node]
            entries[1:].put(members, True)
            threshold[start + node], set_start[start + node] = np.nan, len(goes_right)
            goes_right += entries.tobytes()
        if len(goes_right) > TABLE_BYTES_MAX:
            raise LearnerError("The model has too many categorical splits for an ONNX file. Export it to model.json.")
    if not set_start.any():
        set_start, goes_right = set_start[:0], bytearray()
    return _Nodes(
        starts[:-1].astype(np.int32), source, threshold, left, value, set_start, np.array(goes_right, np.bool_)
    )


def _categories_max(forest: Forest) -> int:
    return max(len(feature.categories or ()) for feature in forest.features)
