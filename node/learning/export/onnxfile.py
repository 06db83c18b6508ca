"""Writes a model with its preparation as an ONNX graph, for programs that know nothing of Lepton.

The graph takes one input for each column, of shape (rows, 1): numbers as double, categories as text, yes and no as 1
and 0 in double. A gap is NaN, or an empty text. Where a program reads its data itself, the one input `examples` takes
what its `load_data` gives. This needs the packages of the extra `onnx`.

Cells are interpreted as `table.read_rows` does it, and a run fails on a value which that function rejects.
"""

import math
import re
from pathlib import Path
from typing import Any, Final

import numpy as np
import onnx
from onnx import TensorProto, compose, helper, numpy_helper

from node.learning.export.tracing import trace
from node.learning.spec.modelfile import finite_parameters, open_model
from node.learning.spec.preprocessing import Preprocessing, read_preprocessing
from node.learning.spec.recipe import VALUE_MAX, Boolean, Categorical, Numeric, Program
from node.tables import DATABASE_GAPS, GAP_TEXTS, category_patterns, literal, padded

OPSET: Final = 20
"""The first one with RegexFullMatch."""
IR_VERSION: Final = 10
"""Of 2024, and what PyTorch writes."""
EXAMPLES: Final = "examples"
_MISSING, _AMBIGUOUS, _UNKNOWN = -1, -2, -3
"""Codes of text cells that are none of the categories, which count from 0."""


def write_onnx(file: bytes, data: Path | None = None) -> bytes:
    """The model file as an ONNX graph. Its output is what `predict` answers. Raises `LearnerError`.

    `data` shows the inputs' shape, where a program reads them itself.
    """
    preparation, parameters = open_model(file)
    plan = read_preprocessing(preparation)
    graph = _Graph()
    columns = [part for column in plan.recipe.columns for part in graph.column(plan, column)]
    features = graph.checked(graph.add("Concat", columns, axis=1)) if columns else None
    if isinstance(plan.recipe.model, Program):
        answers = graph.program(trace(plan, parameters, data, OPSET), features)
    else:
        assert features is not None, "only a program does without columns"
        answers = graph.network(plan, parameters, features)
    output = graph.answer(plan, answers)
    model = helper.make_model(
        helper.make_graph(graph.nodes, "lepton", graph.inputs, [output], graph.constants),
        opset_imports=[helper.make_opsetid("", OPSET)],
        ir_version=IR_VERSION,
        producer_name="lepton",
    )
    if plan.recipe.classes:
        helper.set_model_props(model, {"classes": "\n".join(plan.recipe.classes)})
    onnx.checker.check_model(model)
    content: bytes = model.SerializeToString()
    return content


class _Graph:
    """The nodes so far. Methods return the names of what they compute."""

    def __init__(self) -> None:
        self.nodes: list[Any] = []
        self.inputs: list[Any] = []
        self.constants: list[Any] = []
        self._checks: list[str] = []

    def add(self, kind: str, inputs: list[str], **attributes: Any) -> str:
        """One node with one output."""
        name = f"lepton/{kind}_{len(self.nodes)}"
        self.nodes.append(helper.make_node(kind, inputs, [name], name=name, **attributes))
        return name

    def constant(self, value: Any, kind: Any = np.float64) -> str:
        """A constant tensor."""
        name = f"lepton/constant_{len(self.constants)}"
        self.constants.append(numpy_helper.from_array(np.asarray(value, kind), name))
        return name

    def checked(self, features: str) -> str:
        """The same features, made to depend on every check so that no runtime prunes one."""
        return self.add("Sum", [features, *self._checks])

    def _reject(self, is_invalid: str, reason: str) -> None:
        """Fail the run if any row is invalid.

        ONNX has no assertion, but an index out of bounds is an error, and the runtime's message names the node.
        """
        index = self.add("Cast", [is_invalid], to=TensorProto.INT64)
        self._checks.append(self.add("Gather", [self.constant([0], np.float32), index]))
        self.nodes[-1].name = reason

    def column(self, plan: Preprocessing, column: Numeric | Categorical | Boolean) -> list[str]:
        """The features of a column, as `features.features_of` has them."""
        kind = TensorProto.STRING if isinstance(column, Categorical) else TensorProto.DOUBLE
        self.inputs.append(helper.make_tensor_value_info(column.name, kind, ["rows", 1]))
        match column:
            case Numeric():
                features, gaps = self._numeric(plan, column)
            case Categorical():
                features, gaps = self._categorical(plan, column)
            case Boolean():
                features, gaps = self._boolean(plan, column)
        return [*features, gaps] if column.indicate_missing else features

    def _numeric(self, plan: Preprocessing, column: Numeric) -> tuple[list[str], str]:
        gaps = self.add("IsNaN", [column.name])
        for mark in _numbers_among(column.missing):
            gaps = self.add("Or", [gaps, self.add("Equal", [column.name, self.constant(mark)])])
        is_huge = self.add("Greater", [self.add("Abs", [column.name]), self.constant(VALUE_MAX)])
        self._reject(
            self.add("And", [is_huge, self.add("Not", [gaps])]),
            f"Column {column.name}: a number is infinite or beyond {VALUE_MAX:g}. Pass NaN for a missing value.",
        )
        values = column.name
        if column.transform == "signed_log":
            logarithm = self.add("Log", [self.add("Add", [self.add("Abs", [values]), self.constant(1)])])
            values = self.add("Mul", [self.add("Sign", [values]), logarithm])
        standard, clip = plan.numeric[column.name], plan.recipe.clip
        shifted = self.add("Sub", [values, self.constant(standard.mean)])
        values = self.add("Div", [shifted, self.constant(standard.scale)])
        values = self.add("Clip", [values, self.constant(-clip), self.constant(clip)])
        return [self._float(self.add("Where", [gaps, self.constant(0), values]))], self._float(gaps)

    def _categorical(self, plan: Preprocessing, column: Categorical) -> tuple[list[str], str]:
        patterns, codes = zip(*_patterns_of(column), strict=True)
        matches = [self.add("RegexFullMatch", [column.name], pattern=pattern) for pattern in patterns]
        first = self.add("ArgMax", [self._float(self.add("Concat", matches, axis=1))], axis=1)
        code = self.add("Gather", [self.constant(codes, np.int64), first])

        def equals(*wanted: int) -> str:
            return self.add("Equal", [code, self.constant(wanted, np.int64)])

        if column.unknown == "refuse":
            self._reject(equals(_UNKNOWN), f"Column {column.name}: a category is unknown to the model.")
        if column.unknown == "refuse" or column.indicate_missing:
            # Whether these are missing values or unknown categories depends on a file's other columns.
            self._reject(
                equals(_AMBIGUOUS),
                f"Column {column.name}: a text such as NA, nan or ? is ambiguous. Pass '' for a missing value.",
            )
        kept = [column.categories.index(category) for category in plan.categories[column.name]]
        return [self._float(equals(*kept))] if kept else [], self._float(equals(_MISSING))

    def _boolean(self, plan: Preprocessing, column: Boolean) -> tuple[list[str], str]:
        zero, one = (self.add("Equal", [column.name, self.constant(number)]) for number in (0, 1))
        is_valid = self.add("Or", [self.add("Or", [zero, one]), self.add("IsNaN", [column.name])])
        self._reject(self.add("Not", [is_valid]), f"Column {column.name}: a value is not 1, 0 or NaN.")
        feature = self.constant(0)
        for category, number, value in (("true", 1, 1.0), ("false", 0, -1.0)):
            if category in plan.categories[column.name]:
                here = self.add("Equal", [column.name, self.constant(number)])
                feature = self.add("Where", [here, self.constant(value), feature])
        # Without any category the feature is one constant, which must still have a row for each.
        nothing = self.add("Where", [self.add("IsNaN", [column.name]), self.constant(0), self.constant(0)])
        return [self._float(self.add("Add", [feature, nothing]))], self._float(self.add("IsNaN", [column.name]))

    def network(self, plan: Preprocessing, parameters: bytes, features: str) -> str:
        """The layers' answers, of shape (rows, answers)."""
        flat = finite_parameters(plan, parameters, "The model")
        tensors, start = {}, 0
        for tensor in plan.layout:
            tensors[tensor.name] = flat[start : start + tensor.length].reshape(tensor.shape)
            start += tensor.length
        count = len(tensors) // 2
        for layer in range(count):
            weight, bias = (tensors[f"layers.{layer}.{part}"] for part in ("weight", "bias"))
            inputs = [features, self.constant(weight, np.float32), self.constant(bias, np.float32)]
            features = self.add("Gemm", inputs, transB=1)
            if layer < count - 1:
                features = self.add("Relu", [features])
        return self.add("Cast", [features], to=TensorProto.DOUBLE)

    def program(self, traced: Any, features: str | None) -> str:
        """The answers of a program's model, of shape (rows, answers). Without features, its input is the graph's."""
        inner = compose.add_prefix_graph(traced.graph, "program/")
        (first,), (last,) = inner.input, inner.output
        if features is None:
            self.inputs.append(helper.make_value_info(EXAMPLES, first.type))
        for node in inner.node:
            # These are stack traces, with paths of this machine.
            node.ClearField("metadata_props")
        self.nodes += [helper.make_node("Identity", [features or EXAMPLES], [first.name]), *inner.node]
        self.constants += inner.initializer
        return self.add("Cast", [last.name], to=TensorProto.DOUBLE)

    def answer(self, plan: Preprocessing, answers: str) -> Any:
        """The graph's output: a probability, one for each class, or a number."""
        recipe = plan.recipe
        if recipe.classes:
            self.add("Softmax", [answers], axis=1)
            return self._output(f"{recipe.label_name}_probabilities", len(recipe.classes))
        if not isinstance(recipe.label, Numeric):
            self.add("Sigmoid", [answers])
            return self._output(f"{recipe.label_name}_probability", 1)
        standard = plan.numeric[recipe.label.name]
        scaled = self.add("Mul", [answers, self.constant(standard.scale)])
        values = self.add("Add", [scaled, self.constant(standard.mean)])
        if recipe.label.transform == "signed_log":
            size = self.add("Sub", [self.add("Exp", [self.add("Abs", [values])]), self.constant(1)])
            self.add("Mul", [self.add("Sign", [values]), size])
        return self._output(f"{recipe.label_name}_predicted", 1)

    def _output(self, name: str, width: int) -> Any:
        """Let the last node's output be the graph's, by a name that users can ask for."""
        self.nodes[-1].output[0] = name
        return helper.make_tensor_value_info(name, TensorProto.DOUBLE, ["rows", width])

    def _float(self, name: str) -> str:
        return self.add("Cast", [name], to=TensorProto.FLOAT)


def _patterns_of(column: Categorical) -> list[tuple[str, int]]:
    """(RE2 pattern, code) in the order in which `table.read_rows` tries them. The last one matches the rest."""
    known = [*column.categories, *column.missing]
    codes = [*range(len(column.categories)), *(_MISSING for _ in column.missing)]
    declared = {text.casefold() for text in known}
    certain, possible = (
        [literal(text) for text in sorted(texts) if text.casefold() not in declared]
        for texts in (DATABASE_GAPS, GAP_TEXTS)
    )
    # Beside missing values pandas writes the category 12 as 12.0.
    whole = [(text, code) for text, code in zip(known, codes, strict=True) if re.fullmatch("-?[0-9]+", text)]
    return [
        (padded("|".join(["", *certain])), _MISSING),
        *zip(category_patterns(known), codes, strict=True),
        *((padded(rf"{text}\.0+"), code) for text, code in whole),
        (padded("|".join(possible)), _AMBIGUOUS),
        ("(?s:.*)", _UNKNOWN),
    ]


def _numbers_among(marks: tuple[float | str, ...]) -> list[float]:
    """The marks of gaps that are numbers, also in single precision; texts cannot be in a column of numbers."""
    found = set()
    for mark in marks:
        try:
            number = float(mark)
        except ValueError:
            continue
        if math.isfinite(number):
            with np.errstate(over="ignore"):
                found |= {number, float(np.float32(number))}
    return sorted(number for number in found if math.isfinite(number))
