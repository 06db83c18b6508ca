"""The numeric derived columns that a guarded study permits.

The cell rules cover any categorical column. Nothing covers the mean of a number that is zero, or tiny, in all rows but
one, so a number must be a smooth function of measurements, with the degree that a formula's term may have.
"""

from collections.abc import Callable
from typing import Final, NoReturn

from node.analytics.errors import AnalyticsError
from node.analytics.spec.expressions.evaluation import Evaluator
from node.analytics.spec.expressions.syntax import Node
from node.analytics.spec.expressions.values import Value
from node.base.messages import Message

DEGREE_MAX: Final = 3
_LOGARITHMS: Final = ("log", "log2", "log10", "log1p")
_PLAIN: Final = ("", "I", "as.numeric", "as.Date", "sqrt")

Shape = tuple[float, bool]
"""A number's degree, and whether it subtracts, so that its author can choose where it is zero."""


def shape_of(node: Node, column_shape: Callable[[str], Shape | None]) -> Shape:
    """Raises `AnalyticsError` unless the number is permitted. `column_shape` is None for a categorical column."""
    if not node.columns:
        value = _constant(node)
        return 0, value.kind != "number" or not value.data > 0
    if node.kind == "column":
        return column_shape(node.name) or _reject(node, "a category in a number can single out the rows of a level")
    name = node.name
    if name not in ("+", "-", "*", "/", "^", "difftime", *_LOGARITHMS, *_PLAIN):
        _reject(node, "conditions, limits, rounding and exp() can make a number depend on a single row")
    degrees, subtracts = zip(*(shape_of(operand, column_shape) for operand in node.operands), strict=True)
    degree, is_pole = sum(degrees) if name in ("*", "/") else max(degrees), name == "/" and degrees[1] and subtracts[1]
    is_curved = name in ("sqrt", *_LOGARITHMS)
    if name == "^":
        if node.operands[1].columns:
            _reject(node, "a column in an exponent singles out extreme rows")
        power = float(_constant(node.operands[1]).data)
        degree, is_pole, subtracts = degree * max(abs(power), 1), power < 0 and subtracts[0], subtracts[:1]
        is_curved = not power.is_integer()
    if is_curved and any(subtracts):
        _reject(node, "a root or a logarithm of a difference singles out the rows in which that is 0")
    if is_pole:
        _reject(node, "dividing by a difference or a logarithm singles out the row in which that is closest to 0")
    if not degree <= DEGREE_MAX:
        _reject(node, f"its degree is above {DEGREE_MAX}, and high powers single out extreme rows")
    return degree, any(subtracts) or name in ("-", "difftime", *_LOGARITHMS)


def _constant(node: Node) -> Value:
    return Evaluator(lambda name: _reject(node, f"it reads {name}")).value(node)


def _reject(node: Node, reason: str) -> NoReturn:
    raise AnalyticsError(
        Message.error(
            "exact-study-needed",
            "{feature} needs an exact study, because {reason}. Derive categories instead, or add the column to "
            "each site's data. Or, if the data owners agree, run: {lepton study amend} --disclosure exact",
            feature=node,
            reason=reason,
        )
    )
