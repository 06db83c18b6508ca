"""Exports a model and its preprocessing as a self-contained ONNX graph. Requires the `onnx` extra.

The graph has one input of shape (rows, 1) per column: doubles for numbers, strings for categories, and doubles (1 or 0)
for booleans. A date is a double too: the seconds since 1970-01-01 in UTC. NaN or an empty string marks a missing value.
A program with `load_data` instead has the single input `examples`, in the format that `load_data` returns.

Values are interpreted as in `table.read_rows`, and a run fails on any value that it would reject.
"""

import math
import re
from pathlib import Path
from typing import Any, Final

import numpy as np
import onnx
from onnx import TensorProto, compose, helper, numpy_helper

from node.learning.data.binning import bins_of
from node.learning.data.dates import DAY_S, EPOCH_WEEKDAY, HOUR_S
from node.learning.export.tracing import trace
from node.learning.spec.columns import PART_SIZES, Boolean, Categorical, Column, Date, Numeric, Survival
from node.learning.spec.fields import VALUE_MAX
from node.learning.spec.modelfile import finite_parameters, open_model
from node.learning.spec.preprocessing import Preprocessing, read_preprocessing
from node.learning.spec.privacy import describe_privacy
from node.learning.spec.recipe import Program
from node.tables import DATABASE_NULLS, MISSING_MARKERS, category_patterns, fold, literal, padded

OPSET: Final = 20
"""The first opset with RegexFullMatch."""
IR_VERSION: Final = 10
"""The IR version that PyTorch's exporter writes."""
EXAMPLES: Final = "examples"
_MISSING, _AMBIGUOUS, _UNKNOWN = -1, -2, -3
"""Codes for strings that match no category. Category codes start at 0."""
_YEAR_1_S: Final = -62_135_596_800
_YEAR_10000_S: Final = 253_402_300_800


def write_onnx(file: bytes, data: Path | None = None) -> bytes:
    """Convert a model file to an ONNX model with the same outputs as `predict`. Raises `LearnerError`.

    For a program with `load_data`, `data` is required to determine the input shape.
    """
    preprocessing_json, parameters = open_model(file)
    preprocessing = read_preprocessing(preprocessing_json)
    graph = _Graph()
    columns = [part for column in preprocessing.recipe.columns for part in graph.column(preprocessing, column)]
    features = graph.with_checks(graph.add("Concat", columns, axis=1)) if columns else None
    if isinstance(preprocessing.recipe.model, Program):
        outputs = graph.program(trace(preprocessing, parameters, data, OPSET), features)
    else:
        assert features is not None, "only a program can have no columns"
        outputs = graph.network(preprocessing, parameters, features)
    output = graph.prediction(preprocessing, outputs)
    model = helper.make_model(
        helper.make_graph(graph.nodes, "lepton", graph.inputs, [output], graph.constants),
        opset_imports=[helper.make_opsetid("", OPSET)],
        ir_version=IR_VERSION,
        producer_name="lepton",
    )
    properties = {
        "classes": "\n".join(preprocessing.recipe.classes),
        "privacy": describe_privacy(preprocessing.recipe),
        "fine_tuned_from": preprocessing.fine_tuned_from,
    }
    helper.set_model_props(model, {name: text for name, text in properties.items() if text})
    onnx.checker.check_model(model)
    content: bytes = model.SerializeToString()
    return content


class _Graph:
    """Builds an ONNX graph. Methods add nodes and return the names of their outputs."""

    def __init__(self) -> None:
        self.nodes: list[Any] = []
        self.inputs: list[Any] = []
        self.constants: list[Any] = []
        self._checks: list[str] = []

    def add(self, kind: str, inputs: list[str], **attributes: Any) -> str:
        """Add a node with one output."""
        name = f"lepton/{kind}_{len(self.nodes)}"
        self.nodes.append(helper.make_node(kind, inputs, [name], name=name, **attributes))
        return name

    def constant(self, value: Any, kind: Any = np.float64) -> str:
        """Add a constant tensor."""
        name = f"lepton/constant_{len(self.constants)}"
        self.constants.append(numpy_helper.from_array(np.asarray(value, kind), name))
        return name

    def with_checks(self, features: str) -> str:
        """The same features, made to depend on every check so that no runtime prunes one."""
        return self.add("Sum", [features, *self._checks])

    def _reject(self, is_invalid: str, reason: str) -> None:
        """Fail the run if any row is invalid.

        ONNX has no assertion, but an index out of bounds is an error, and the runtime's message names the node.
        """
        index = self.add("Cast", [is_invalid], to=TensorProto.INT64)
        self._checks.append(self.add("Gather", [self.constant([0], np.float32), index]))
        self.nodes[-1].name = reason

    def column(self, preprocessing: Preprocessing, column: Column) -> list[str]:
        """Add a column's input and its features, matching `features.features_of`."""
        kind = TensorProto.STRING if isinstance(column, Categorical) else TensorProto.DOUBLE
        self.inputs.append(helper.make_tensor_value_info(column.name, kind, ["rows", 1]))
        match column:
            case Numeric():
                features, is_missing = self._numeric(preprocessing, column)
            case Categorical():
                features, is_missing = self._categorical(preprocessing, column)
            case Boolean():
                features, is_missing = self._boolean(preprocessing, column)
            case Date():
                features, is_missing = self._date(column)
        return [*features, is_missing] if column.indicate_missing else features

    def _numeric(self, preprocessing: Preprocessing, column: Numeric) -> tuple[list[str], str]:
        is_missing = self.add("IsNaN", [column.name])
        for marker in _numeric_markers(column.missing):
            is_missing = self.add("Or", [is_missing, self.add("Equal", [column.name, self.constant(marker)])])
        is_huge = self.add("Greater", [self.add("Abs", [column.name]), self.constant(VALUE_MAX)])
        self._reject(
            self.add("And", [is_huge, self.add("Not", [is_missing])]),
            f"Column {column.name}: a number is infinite or its magnitude exceeds {VALUE_MAX:g}. "
            "Pass NaN for a missing value.",
        )
        values = column.name
        if column.transform == "signed_log":
            logarithm = self.add("Log", [self.add("Add", [self.add("Abs", [values]), self.constant(1)])])
            values = self.add("Mul", [self.add("Sign", [values]), logarithm])
        scaling, clip = preprocessing.numeric[column.name], preprocessing.recipe.clip
        shifted = self.add("Sub", [values, self.constant(scaling.mean)])
        values = self.add("Div", [shifted, self.constant(scaling.scale)])
        values = self.add("Clip", [values, self.constant(-clip), self.constant(clip)])
        return [self._float(self.add("Where", [is_missing, self.constant(0), values]))], self._float(is_missing)

    def _categorical(self, preprocessing: Preprocessing, column: Categorical) -> tuple[list[str], str]:
        selected = preprocessing.categories[column.name]
        added = [category for category in selected if category not in column.categories]
        # Added spellings of one category share a code.
        added_codes = {fold(category): code for code, category in enumerate(added, len(column.categories))}
        code_of = {category: added_codes[fold(category)] for category in added}
        patterns, codes = zip(*_patterns_of(column, code_of), strict=True)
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
                f"Column {column.name}: a value such as NA, nan or ? is ambiguous. Pass '' for a missing value.",
            )
        feature_codes = [code_of[name] if name in code_of else column.categories.index(name) for name in selected]
        return [self._float(equals(*feature_codes))] if feature_codes else [], self._float(equals(_MISSING))

    def _boolean(self, preprocessing: Preprocessing, column: Boolean) -> tuple[list[str], str]:
        zero, one = (self.add("Equal", [column.name, self.constant(number)]) for number in (0, 1))
        is_valid = self.add("Or", [self.add("Or", [zero, one]), self.add("IsNaN", [column.name])])
        self._reject(self.add("Not", [is_valid]), f"Column {column.name}: a value is not 1, 0 or NaN.")
        feature = self.constant(0)
        for category, number, value in (("true", 1, 1.0), ("false", 0, -1.0)):
            if category in preprocessing.categories[column.name]:
                matches = self.add("Equal", [column.name, self.constant(number)])
                feature = self.add("Where", [matches, self.constant(value), feature])
        # With no categories the feature is a scalar, so broadcast it to one value per row.
        zeros = self.add("Where", [self.add("IsNaN", [column.name]), self.constant(0), self.constant(0)])
        return [self._float(self.add("Add", [feature, zeros]))], self._float(self.add("IsNaN", [column.name]))

    def _date(self, column: Date) -> tuple[list[str], str]:
        is_missing = self.add("IsNaN", [column.name])
        is_early = self.add("Less", [column.name, self.constant(_YEAR_1_S)])
        is_late = self.add("GreaterOrEqual", [column.name, self.constant(_YEAR_10000_S)])
        self._reject(
            self.add("Or", [is_early, is_late]),
            f"Column {column.name}: a date is out of range. Pass the seconds since 1970, or NaN for a missing value.",
        )

        def divide(values: str, divisor: int) -> str:
            return self.add("Floor", [self.add("Div", [values, self.constant(divisor)])])

        def modulo(values: str, divisor: int) -> str:
            return self.add("Sub", [values, linear(divide(values, divisor), divisor, 0)])

        def linear(values: str, factor: int, offset: int) -> str:
            return self.add("Add", [self.add("Mul", [values, self.constant(factor)]), self.constant(offset)])

        def month(days: str) -> str:
            # Neri and Schneider 2022, "Euclidean affine functions and their application to calendar algorithms".
            # Days count from March 1 of the year 0, so that the leap day is the last day of a year.
            day_of_century = divide(modulo(linear(days, 4, 4 * 719_468 + 3), 146_097), 4)
            day_of_year = divide(modulo(linear(day_of_century, 4, 3), 1_461), 4)
            return modulo(divide(linear(day_of_year, 5, 2 + 2 * 153), 153), 12)

        # NaN passes through the arithmetic and equals no code, so a missing date sets no feature.
        features = []
        for part in column.parts:
            if part == "hour":
                code = modulo(divide(column.name, HOUR_S), 24)
            else:
                days = divide(column.name, DAY_S)
                code = month(days) if part == "month" else modulo(linear(days, 1, EPOCH_WEEKDAY), 7)
            features.append(self._float(self.add("Equal", [code, self.constant(range(PART_SIZES[part]))])))
        return features, self._float(is_missing)

    def _embedding(self, preprocessing: Preprocessing, features: str) -> str:
        """Append the bins of the numeric features, matching `embedding.PiecewiseLinear`."""
        bins = bins_of(preprocessing.recipe)
        scale, offsets, lows, highs = (
            self.constant(value, np.float32) for value in (bins.scale, bins.offsets, bins.lows, bins.lows + 1)
        )
        indices = self.constant([[index] for index in preprocessing.numeric_features], np.int64)
        positions = self.add("Mul", [self.add("Gather", [features, indices], axis=1), scale])
        encoded = self.add("Min", [self.add("Max", [self.add("Sub", [positions, offsets]), lows]), highs])
        return self.add("Concat", [features, self.add("Flatten", [encoded])], axis=1)

    def network(self, preprocessing: Preprocessing, parameters: bytes, features: str) -> str:
        """Add the layers of a logistic or MLP model. The result has shape (rows, outputs)."""
        flat = finite_parameters(preprocessing, parameters, "The model")
        tensors, start = {}, 0
        for tensor in preprocessing.layout:
            tensors[tensor.name] = flat[start : start + tensor.length].reshape(tensor.shape)
            start += tensor.length
        if preprocessing.recipe.bins and preprocessing.numeric_features:
            features = self._embedding(preprocessing, features)
        count = len(tensors) // 2
        for layer in range(count):
            weight, bias = (tensors[f"layers.{layer}.{part}"] for part in ("weight", "bias"))
            inputs = [features, self.constant(weight, np.float32), self.constant(bias, np.float32)]
            features = self.add("Gemm", inputs, transB=1)
            if layer < count - 1:
                features = self.add("Relu", [features])
        return self.add("Cast", [features], to=TensorProto.DOUBLE)

    def program(self, traced: Any, features: str | None) -> str:
        """Add a traced program, with a result of shape (rows, outputs). Without `features`, it reads `examples`."""
        inner = compose.add_prefix_graph(traced.graph, "program/")
        (first,), (last,) = inner.input, inner.output
        if features is None:
            self.inputs.append(helper.make_value_info(EXAMPLES, first.type))
        for node in inner.node:
            # The metadata contains stack traces with local paths.
            node.ClearField("metadata_props")
        self.nodes += [helper.make_node("Identity", [features or EXAMPLES], [first.name]), *inner.node]
        self.constants += inner.initializer
        return self.add("Cast", [last.name], to=TensorProto.DOUBLE)

    def prediction(self, preprocessing: Preprocessing, outputs: str) -> Any:
        """Add the graph's output: a probability, class probabilities, a regression value or a risk score."""
        recipe = preprocessing.recipe
        if isinstance(recipe.label, Survival):
            self.add("Identity", [outputs])
            return self._output(f"{recipe.label.event}_risk", 1)
        if recipe.classes:
            self.add("Softmax", [outputs], axis=1)
            return self._output(f"{recipe.label_name}_probabilities", len(recipe.classes))
        if not isinstance(recipe.label, Numeric):
            self.add("Sigmoid", [outputs])
            return self._output(f"{recipe.label_name}_probability", 1)
        scaling = preprocessing.numeric[recipe.label.name]
        scaled = self.add("Mul", [outputs, self.constant(scaling.scale)])
        values = self.add("Add", [scaled, self.constant(scaling.mean)])
        if recipe.label.transform == "signed_log":
            size = self.add("Sub", [self.add("Exp", [self.add("Abs", [values])]), self.constant(1)])
            self.add("Mul", [self.add("Sign", [values]), size])
        return self._output(f"{recipe.label_name}_predicted", 1)

    def _output(self, name: str, width: int) -> Any:
        """Expose the last node's output as the graph output `name`."""
        self.nodes[-1].output[0] = name
        return helper.make_tensor_value_info(name, TensorProto.DOUBLE, ["rows", width])

    def _float(self, name: str) -> str:
        return self.add("Cast", [name], to=TensorProto.FLOAT)


def _patterns_of(column: Categorical, added: dict[str, int]) -> list[tuple[str, int]]:
    """(RE2 pattern, code) in the order in which `table.read_rows` tries them. The last one matches the rest."""
    declared_values = [*column.categories, *column.missing]
    codes = [*range(len(column.categories)), *(_MISSING for _ in column.missing)]
    declared = {text.casefold() for text in declared_values}
    missing_patterns, ambiguous_patterns = (
        [literal(text) for text in sorted(texts) if text.casefold() not in declared]
        for texts in (DATABASE_NULLS, MISSING_MARKERS)
    )
    # pandas writes the category 12 as 12.0 in columns with missing values.
    integers = [
        (text, code) for text, code in zip(declared_values, codes, strict=True) if re.fullmatch("-?[0-9]+", text)
    ]
    return [
        (padded("|".join(["", *missing_patterns])), _MISSING),
        *zip(category_patterns(declared_values), codes, strict=True),
        *((padded(rf"{text}\.0+"), code) for text, code in integers),
        (padded("|".join(ambiguous_patterns)), _AMBIGUOUS),
        *((category_patterns([text])[0], code) for text, code in added.items()),
        *((padded(rf"{text}\.0+"), code) for text, code in added.items() if re.fullmatch("-?[0-9]+", text)),
        ("(?s:.*)", _UNKNOWN),
    ]


def _numeric_markers(markers: tuple[float | str, ...]) -> list[float]:
    """Return the numeric missing-value markers, each also rounded to float32. Text cannot occur in a double input."""
    numbers = set()
    for marker in markers:
        try:
            number = float(marker)
        except ValueError:
            continue
        if math.isfinite(number):
            with np.errstate(over="ignore"):
                numbers |= {number, float(np.float32(number))}
    return sorted(number for number in numbers if math.isfinite(number))
