"""The functions of NumPy that expressions use, for constants and for columns without rows.

That is enough to check an expression's types, so the small client reads study files without NumPy, which is larger than
all its other packages together. Members always use NumPy, and validate every plan again.
"""

import bisect
import math
import operator
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from typing import Any, Final, SupportsFloat

e: Final = math.e
nan: Final = math.nan
float64: Final = float
intp: Final = int


class ufunc:
    """A function of floats that applies to `Scalar`s. A result that has an operand without rows has no rows."""

    def __init__(self, function: Callable[..., SupportsFloat]) -> None:
        self._function = function

    def __call__(self, *operands: Any) -> Scalar:
        scalars = [asarray(operand) for operand in operands]
        if any(scalar.ndim for scalar in scalars):
            return empty(0)
        return Scalar(float(self._function(*map(float, scalars))))


def _method(function: ufunc) -> Callable[..., Any]:
    return lambda *operands: function(*operands)


def _divide(a: float, b: float) -> float:
    return a / b if b else a * math.copysign(math.inf, b)


def _power(base: float, exponent: float) -> float:
    sign = math.copysign(1, base) if exponent % 2 == 1 else 1
    if base == 0 and exponent < 0:
        return sign * math.inf
    try:
        return math.pow(base, exponent)
    except OverflowError:
        return sign * math.inf
    except ValueError:
        return nan


def _exp(x: float) -> float:
    try:
        return math.exp(x)
    except OverflowError:
        return math.inf


def _logarithm(function: Callable[[float], float], pole: float = 0) -> ufunc:
    def logarithm(x: float) -> float:
        if x == pole:
            return -math.inf
        return function(x) if x > pole else nan

    return ufunc(logarithm)


def _rounding(function: Callable[[float], int]) -> ufunc:
    return ufunc(lambda x: math.copysign(function(x), x) if math.isfinite(x) else x)


add = ufunc(operator.add)
subtract = ufunc(operator.sub)
multiply = ufunc(operator.mul)
divide = ufunc(_divide)
power = ufunc(_power)
mod = ufunc(lambda a, b: a % b if b else nan)
floor_divide = ufunc(lambda a, b: a // b if b else _divide(a, b))
minimum = ufunc(lambda a, b: a if a < b or math.isnan(a) else b)
less = ufunc(operator.lt)
less_equal = ufunc(operator.le)
greater = ufunc(operator.gt)
greater_equal = ufunc(operator.ge)
equal = ufunc(operator.eq)
not_equal = ufunc(operator.ne)
log = _logarithm(math.log)
log2 = _logarithm(math.log2)
log10 = _logarithm(math.log10)
log1p = _logarithm(math.log1p, pole=-1)
exp = ufunc(_exp)
sqrt = ufunc(lambda x: math.sqrt(x) if x >= 0 else nan)
abs = ufunc(math.fabs)
floor = _rounding(math.floor)
ceil = _rounding(math.ceil)
trunc = _rounding(math.trunc)
isnan = ufunc(math.isnan)
where = ufunc(lambda condition, yes, no: yes if condition else no)


@dataclass(frozen=True, slots=True, eq=False)
class Scalar:
    """A constant, or with the shape `(0,)`, a column without rows. True and false are 1 and 0."""

    value: float
    shape: tuple[int, ...] = ()

    @property
    def ndim(self) -> int:
        return len(self.shape)

    def astype(self, _type: type) -> Scalar:
        return self

    def __float__(self) -> float:
        assert not self.ndim, "a column is not a constant"
        return self.value

    def __bool__(self) -> bool:
        return bool(float(self))

    __add__ = _method(add)
    __sub__ = _method(subtract)
    __mul__ = _method(multiply)
    __truediv__ = _method(divide)
    __mod__ = _method(mod)
    __lt__ = _method(less)
    __gt__ = _method(greater)
    __ge__ = _method(greater_equal)
    __eq__ = _method(equal)
    __ne__ = _method(not_equal)
    __and__ = _method(ufunc(lambda a, b: bool(a and b)))
    __or__ = _method(ufunc(lambda a, b: bool(a or b)))
    __invert__ = _method(ufunc(operator.not_))


def asarray(data: Any, _type: type = float) -> Scalar:
    """Raises `TypeError` for a list that has rows."""
    if isinstance(data, Scalar):
        return data
    return empty(0) if data == [] else Scalar(float(data))


array = asarray


def empty(rows: int) -> Scalar:
    """A column without rows."""
    assert rows == 0, "rows need NumPy"
    return Scalar(nan, (0,))


def full(shape: tuple[int, ...], value: float) -> Scalar:
    """A constant or a column, like the one that has this shape."""
    return Scalar(value, shape)


def take(table: Sequence[float], index: Scalar) -> Scalar:
    """The table's entry at an index."""
    return ufunc(lambda at: table[int(at)])(index)


def searchsorted(points: Sequence[float], data: Scalar, side: str = "left") -> Scalar:
    """The index at which a value belongs in the sorted points. NaN belongs at the end."""
    search = bisect.bisect_left if side == "left" else bisect.bisect_right
    return ufunc(lambda x: len(points) if math.isnan(x) else search(points, x))(data)


def errstate(**_handling: str) -> AbstractContextManager[None]:
    """These functions never warn."""
    return nullcontext()
