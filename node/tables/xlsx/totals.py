"""Recognizes formulas that total their own columns. Files store function names in English in every language."""

import re
from typing import Final

from node.tables.xlsx.areas import parse_area

_FORMULA_CHARACTERS_MAX: Final = 8_192
"""Excel's limit."""
_CALL: Final = re.compile(r"[=+]*(?:ROUND\()?(?:_XLFN\.)?(SUM|SUBTOTAL|AGGREGATE)\(([^()]*)\)(?:,[0-9]+\))?")
_OPTION_COUNTS: Final = {"SUBTOTAL": 1, "AGGREGATE": 2}
"""These functions are made for totals. Their first arguments select a statistic."""
_LOCAL_RANGE: Final = re.compile(r"(?<![!\w$])\$?[A-Za-z]{1,3}\$?[0-9]{1,7}:\$?[A-Za-z]{1,3}\$?[0-9]{1,7}")
"""A range of another sheet follows an exclamation mark."""


def is_total(formula: str, row: int, column: int) -> bool:
    """Whether the formula in this cell only totals other rows of its column. A mean may be an imputed value."""
    if len(formula) > _FORMULA_CHARACTERS_MAX or "(" not in formula:
        return False
    if (call := _CALL.fullmatch("".join(formula.split()).upper())) is None:
        return False
    function, count = call[1], 0
    for argument in call[2].split(",")[_OPTION_COUNTS.get(function, 0) :]:
        area = parse_area(argument)
        if area is None or not area.column == area.last_column == column or area.has(row, column):
            return False
        count += area.size
    return count > 1 if function == "SUM" else count > 0


def is_summary(formula: str, row: int, column: int) -> bool:
    """Whether the formula in this cell is a total, or uses a range with several rows of its column in any other way."""
    if is_total(formula, row, column):
        return True
    if len(formula) > _FORMULA_CHARACTERS_MAX or ":" not in formula:
        return False
    areas = filter(None, map(parse_area, _LOCAL_RANGE.findall(formula)))
    return any(area.first < area.last and area.column <= column <= area.last_column for area in areas)
