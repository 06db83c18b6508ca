"""The inputs of an ONNX graph: raw columns, interpreted as in `table.read_rows`.

Each column is one input of shape (rows, 1). A run fails on any value that `read_rows` would reject.
"""

import math
from typing import Final

import numpy as np
import pyarrow as pa
from onnx import TensorProto, helper

from node.learning.data.dates import DAY_S, EPOCH_WEEKDAY, HOUR_S
from node.learning.export.onnx_graph import Graph
from node.learning.spec.columns import Boolean, Categorical, Date, DatePart, Numeric
from node.learning.spec.fields import VALUE_MAX
from node.learning.spec.preprocessing import Preprocessing
from node.tables import DATABASE_NULLS, MISSING_MARKERS, fold, literal, padded
from node.tables.matcher import Matcher, stored_forms

MISSING, _AMBIGUOUS, _UNKNOWN = -1, -2, -3
"""Codes for strings that match no category. Category codes start at 0."""
_YEAR_1_S: Final = -62_135_596_800
_YEAR_10000_S: Final = 253_402_300_800


def numbers(graph: Graph, column: Numeric) -> str:
    """Add a numeric input, and return its untransformed values, with NaN for missing ones."""
    _declare(graph, column.name, TensorProto.DOUBLE)
    values = column.name
    for marker in column.numeric_markers:
        for number in sorted(stored_forms(marker, pa.float64())):
            is_marker = graph.add("Equal", [values, graph.constant(number)])
            values = graph.add("Where", [is_marker, graph.constant(math.nan), values])
    graph.reject(
        graph.add("Greater", [graph.add("Abs", [values]), graph.constant(VALUE_MAX)]),
        f"Column {column.name}: a number is infinite or its magnitude exceeds {VALUE_MAX:g}. "
        "Pass NaN for a missing value.",
    )
    return values


def category_codes(
    graph: Graph, preprocessing: Preprocessing, column: Categorical, *, distinguishes_missing: bool
) -> tuple[str, dict[str, int]]:
    """Add a categorical input. Returns each row's code, which is negative without a match, and each category's.

    `distinguishes_missing` says whether the model treats a missing value differently from an unknown category.
    """
    _declare(graph, column.name, TensorProto.STRING)
    added = [category for category in preprocessing.categories[column.name] if category not in column.categories]
    # Added spellings of one category share a code.
    added_codes = {fold(category): code for code, category in enumerate(added, len(column.categories))}
    code_of = {category: added_codes[fold(category)] for category in added}
    patterns, codes = zip(*_patterns_of(column, code_of), strict=True)
    matches = [graph.add("RegexFullMatch", [column.name], pattern=pattern) for pattern in patterns]
    first = graph.add("ArgMax", [graph.float32(graph.add("Concat", matches, axis=1))], axis=1)
    code = graph.add("Gather", [graph.constant(codes, np.int64), first])

    def reject(invalid: int, reason: str) -> None:
        graph.reject(graph.add("Equal", [code, graph.constant(invalid, np.int64)]), f"Column {column.name}: {reason}")

    if column.unknown == "refuse":
        reject(_UNKNOWN, "a category is unknown to the model.")
    if column.unknown == "refuse" or distinguishes_missing:
        # Whether these are missing values or unknown categories depends on a file's other columns.
        reject(_AMBIGUOUS, "a value such as NA, nan or ? is ambiguous. Pass '' for a missing value.")
    return code, code_of | {category: index for index, category in enumerate(column.categories)}


def booleans(graph: Graph, column: Boolean) -> str:
    """Add a boolean input, and return its values: 1, 0 or NaN. In a checkbox, NaN means 0."""
    _declare(graph, column.name, TensorProto.DOUBLE)
    zero, one = (graph.add("Equal", [column.name, graph.constant(number)]) for number in (0, 1))
    is_valid = graph.add("Or", [graph.add("Or", [zero, one]), graph.add("IsNaN", [column.name])])
    graph.reject(graph.add("Not", [is_valid]), f"Column {column.name}: a value is not 1, 0 or NaN.")
    return graph.add("Where", [one, graph.constant(1), graph.constant(0)]) if column.checkbox else column.name


def date_parts(graph: Graph, column: Date) -> list[str]:
    """Add a date input, and return each of its parts as in `dates.date_part`. They are NaN if it is missing."""
    _declare(graph, column.name, TensorProto.DOUBLE)
    is_early = graph.add("Less", [column.name, graph.constant(_YEAR_1_S)])
    is_late = graph.add("GreaterOrEqual", [column.name, graph.constant(_YEAR_10000_S)])
    graph.reject(
        graph.add("Or", [is_early, is_late]),
        f"Column {column.name}: a date is out of range. Pass the seconds since 1970, or NaN for a missing value.",
    )

    def divide(values: str, divisor: int) -> str:
        return graph.add("Floor", [graph.add("Div", [values, graph.constant(divisor)])])

    def modulo(values: str, divisor: int) -> str:
        return graph.add("Sub", [values, linear(divide(values, divisor), divisor, 0)])

    def linear(values: str, factor: int, offset: int) -> str:
        return graph.add("Add", [graph.add("Mul", [values, graph.constant(factor)]), graph.constant(offset)])

    def month(days: str) -> str:
        # Neri and Schneider 2022, "Euclidean affine functions and their application to calendar algorithms".
        # Days count from March 1 of the year 0, so that the leap day is the last day of a year.
        day_of_century = divide(modulo(linear(days, 4, 4 * 719_468 + 3), 146_097), 4)
        day_of_year = divide(modulo(linear(day_of_century, 4, 3), 1_461), 4)
        return modulo(divide(linear(day_of_year, 5, 2 + 2 * 153), 153), 12)

    def part_of(part: DatePart) -> str:
        if part == "hour":
            return modulo(divide(column.name, HOUR_S), 24)
        days = divide(column.name, DAY_S)
        return month(days) if part == "month" else modulo(linear(days, 1, EPOCH_WEEKDAY), 7)

    return [part_of(part) for part in column.parts]


def _declare(graph: Graph, name: str, kind: int) -> None:
    graph.inputs.append(helper.make_tensor_value_info(name, kind, ["rows", 1]))


def _patterns_of(column: Categorical, added: dict[str, int]) -> list[tuple[str, int]]:
    """(RE2 pattern, code) in the order in which `table.read_rows` tries them. The last one matches the rest."""
    declared = {text.casefold() for text in (*column.categories, *column.missing)}
    missing_patterns, ambiguous_patterns = (
        [literal(text) for text in sorted(texts) if text.casefold() not in declared]
        for texts in (DATABASE_NULLS, MISSING_MARKERS)
    )
    codes = added | {name: code for code, name in enumerate(column.categories)} | dict.fromkeys(column.missing, MISSING)
    matcher = Matcher(column.categories, column.missing, added=list(added))
    # No member adds a marker, but one may have added another spelling of it, such as nA.
    declared_patterns, other_patterns = (
        [(pattern, codes[name]) for pattern, name in patterns] for patterns in matcher.patterns()
    )
    return [
        (padded("|".join(["", *missing_patterns])), MISSING),
        *declared_patterns,
        (padded("|".join(ambiguous_patterns)), _AMBIGUOUS),
        *other_patterns,
        ("(?s:.*)", _UNKNOWN),
    ]
