"""Adapts a drafted column to an exact study, so that the other sites' rows are likely to fit it."""

from typing import Final

from node.analytics.spec.plan import CategoricalColumn, NumericColumn

DIGITS: Final = tuple("012345678")
"""The levels of a column of codes. A 9 usually means missing."""


def widen(column: NumericColumn | CategoricalColumn, *, is_event: bool) -> NumericColumn | CategoricalColumn:
    """Permit any decimals, and the codes that this site lacks. Results omit levels without rows."""
    if isinstance(column, NumericColumn):
        return column.model_copy(update={"resolution": None, "time_grid": (), "exposure": True})
    if has_codes(column) and not is_event:
        return column.model_copy(update={"levels": tuple(code for code in DIGITS if code not in column.missing)})
    return column


def has_codes(column: CategoricalColumn) -> bool:
    """Whether the levels are digits. Two may be an outcome, which must have no others."""
    return len(column.levels) > 2 and set(column.levels) <= set(DIGITS)
