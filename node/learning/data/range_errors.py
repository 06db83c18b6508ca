"""Reports out-of-range columns. Separate from `ranges` so that it can be imported without pyarrow."""

from collections.abc import Iterable, Mapping
from typing import Final

from node.base.messages import Message, has_code

NO_SHARED_CATEGORY: Final = "no-shared-category"
"""The code of the reason for a categorical column."""
BEYOND_BOUNDS: Final = "beyond-bounds"
"""The code of the reason for a forecast's label."""
_CHANGE_BOUNDS: Final = Message.of(
    "If the values are correct, the job needs another `minimum` or `maximum` in [recipe.history]"
)
_CHECK_UNIT: Final = Message.of(
    "Check the unit and the thousands separator, and fix the file with {lepton data convert}"
)
_MAP_VALUES: Final = Message.of(
    "Map your values to the job's categories with {lepton data convert}, or the model treats them as unrelated"
)


def range_findings(outside: Mapping[str, str]) -> list[str]:
    """A finding for each column in `outside`, which maps names to reasons."""
    return [
        Message.finding(
            "out-of-range",
            "column {column}: {reason}. {advice}",
            column=column,
            reason=reason,
            advice=_advice(reason),
        )
        for column, reason in outside.items()
    ]


def range_acceptances(columns: Iterable[str]) -> list[str]:
    """The acceptances for which `--accept-range` is a shorthand."""
    return [f"out-of-range:{column}" for column in columns]


def _advice(reason: str) -> str:
    if has_code(reason, NO_SHARED_CATEGORY):
        return _MAP_VALUES
    return _CHANGE_BOUNDS if has_code(reason, BEYOND_BOUNDS) else _CHECK_UNIT
