"""The values of expressions, and the arguments of calls."""

import datetime
import math
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Final, Literal, TypeAlias

from node.analytics.errors import AnalyticsError
from node.analytics.spec.expressions.arrays import Array as Array
from node.analytics.spec.expressions.arrays import ArrayLike, np
from node.analytics.spec.expressions.syntax import AMONG, Node

CODES_MAX: Final = 6
"""A number with more possible values is a measurement."""

Kind: TypeAlias = Literal["number", "logical", "date", "text"]


@dataclass(frozen=True, slots=True)
class Value:
    """A column, or a constant. Everything but `data` is independent of the rows."""

    kind: Kind
    data: Array
    """NaN is NA. A date counts days from 1970, and a text is an index into `levels`."""
    levels: tuple[str, ...] = ()
    codes: tuple[float, ...] | None = None
    """All that a number or a logical value can be, if that is a few whole numbers."""
    is_factor: bool = False
    """Whether a text is a factor, whose numbers are the positions of its levels."""
    declared: tuple[float, ...] = ()
    """The levels of a column whose levels are numbers."""

    @property
    def r_class(self) -> Literal["factor", "character"] | None:
        return None if self.kind != "text" else "factor" if self.is_factor else "character"

    @property
    def is_na(self) -> bool:
        """Whether this is the constant NA, which fits every kind."""
        return self.codes == ()

    @property
    def categories(self) -> tuple[str, ...]:
        """Its levels as a column; none if it is a measurement or a date."""
        if self.kind == "logical":
            return ("FALSE", "TRUE")
        return self.levels or tuple(f"{code:.0f}" for code in self.codes or ())

    def as_text(self) -> Value:
        """The value with its `categories` as levels."""
        if self.kind == "text":
            return self
        indices = self.data if self.kind == "logical" else np.searchsorted(self.codes or (), self.data)
        return Value("text", np.where(np.isnan(self.data), np.nan, indices), self.categories)

    def translated(self, table: Sequence[float]) -> Array:
        """For a text, the table's entry for each row's level. It cannot fail, since that would reveal a row."""
        indices = np.where((self.data >= 0) & (self.data < len(table)), self.data, -1).astype(np.intp)
        return np.asarray(np.take([*table, np.nan], indices))


def number(data: ArrayLike, codes: Iterable[float] | None = None) -> Value:
    """Numbers. `codes` has all their possible values, if those are known."""
    known = None if codes is None else tuple(sorted({float(code) + 0.0 for code in codes if not math.isnan(code)}))
    are_few = known is not None and len(known) <= CODES_MAX and all(abs(c) < 1e9 and c.is_integer() for c in known)
    return Value("number", np.asarray(data, np.float64), codes=known if are_few else None)


def logical(truth: ArrayLike, is_na: ArrayLike = False) -> Value:
    """TRUE, FALSE or NA in each row."""
    return Value("logical", np.where(is_na, np.nan, truth), codes=(0.0, 1.0))


def date(text: str) -> Value:
    """A constant. Raises `AnalyticsError`."""
    try:
        day = datetime.date.fromisoformat(text if len(text) == len("YYYY-MM-DD") and "W" not in text else "")
    except ValueError:
        raise AnalyticsError(f'"{text}" is not a date. Write it as "2024-01-31".') from None
    return Value("date", np.array(float((day - datetime.date(1970, 1, 1)).days)))


def arguments(call: Node, usage: str, required: int, *names: str) -> dict[str, Node]:
    """Match a call's arguments as R does: by name first, and the rest in order."""
    pairs = list(zip(call.keywords, call.operands, strict=True))
    matched = {key: operand for key, operand in pairs if key in names}
    free = [name for name in names if name not in matched]
    matched |= zip(free, (operand for key, operand in pairs if not key), strict=False)
    if len(matched) < len(pairs) or not matched.keys() >= set(names[:required]):
        raise AnalyticsError(f"{call} has the wrong arguments. Write {usage}.")
    return matched


def split_among(node: Node) -> tuple[Node, Node | None]:
    """The arguments of `among(x, condition)`. Any other expression has no condition."""
    if not node.is_call(AMONG):
        return node, None
    given = arguments(node, "among(x, condition)", 2, "x", "condition")
    return given["x"], given["condition"]
