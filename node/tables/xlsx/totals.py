"""Recognizes a formula that totals its own column. Files store function names in English, whatever Excel's language."""

import re
from typing import Final, Literal

from node.tables.xlsx.areas import parse_area

_FORMULA_CHARACTERS_MAX: Final = 8_192
"""Excel's limit."""
_CAPTIONS_MAX: Final = 3
_CALL: Final = re.compile(r"[=+]*(?:ROUND\()?(?:_XLFN\.)?([A-Z.]+)\(([^()]*)\)(?:,[0-9]+\))?")
_STATISTICS: Final = re.compile(r"AVERAGE|MEDIAN|MIN|MAX|COUNTA?|(STDEV|VAR)(P|\.[SP])?")
_OPTION_COUNTS: Final = {"SUBTOTAL": 1, "AGGREGATE": 2}
"""These functions are made for totals. Their first arguments select a statistic."""

Aggregate = Literal["total", "statistic"]
"""A statistic, such as the mean, may also stand in for a patient's missing value."""


def aggregate_of(formula: str, row: int, column: int) -> Aggregate | None:
    """What the formula in this cell computes from other rows of its column, if that is all it does."""
    if len(formula) > _FORMULA_CHARACTERS_MAX or "(" not in formula:
        return None
    if (call := _CALL.fullmatch("".join(formula.split()).upper())) is None:
        return None
    function, count = call[1], 0
    for argument in call[2].split(",")[_OPTION_COUNTS.get(function, 0) :]:
        area = parse_area(argument)
        if area is None or not area.column == area.last_column == column or area.has(row, column):
            return None
        count += area.size
    if (function in _OPTION_COUNTS and count) or (function == "SUM" and count > 1):
        return "total"
    return "statistic" if count > 1 and _STATISTICS.fullmatch(function) else None


def has_only_captions(aggregate: Aggregate, typed_cells: int, typed_numbers: int) -> bool:
    """Whether a row's other cells rule out a patient, who may share the row with a summary beside the data."""
    return typed_cells <= 1 or (aggregate == "total" and not typed_numbers and typed_cells <= _CAPTIONS_MAX)
