"""Linear combinations of coefficients, written with R's names for them. They are parsed, never evaluated as code.

sum     = product {("+" | "-") product} ["=" "0"]
product = factor {("*" | "/") factor}
factor  = {"+" | "-"} (name | number | "(" sum ")")
"""

import math
import re
from collections.abc import Sequence
from typing import Final, NoReturn

import numpy as np

from node.analytics.errors import AnalyticsError
from node.analytics.queries.regression.algebra import Array, apply, dot, multiply
from node.analytics.queries.regression.fitted import Fitted, finite
from node.analytics.queries.regression.newton import are_infinite
from node.analytics.spec.names import listed
from node.analytics.sums.procedure import Result

_NUMBER: Final = re.compile(r"(\d+\.?\d*|\.\d+)([eE][+-]?\d+)?", re.ASCII)
_NESTING_MAX: Final = 20
# The parts of the parser's values.
_MULTIPLES: Final = slice(-1)
_CONSTANT: Final = -1


def parse_contrast(text: str, names: Sequence[str]) -> Array:
    """The multiple of each coefficient. Raises `AnalyticsError`."""
    with np.errstate(all="ignore"):
        return _Parser(text, names).parse()


def estimate_contrast(text: str, fitted: Fitted) -> Result:
    """A contrast with its standard error. The difference of two infinite coefficients can be finite."""
    fit = fitted.fit
    names = [column.name for column in fitted.objective.design.columns]
    assert fit.estimates is not None
    assert fit.covariance is not None
    multiples = np.ldexp(parse_contrast(text, names), fitted.shifts)
    if not _is_estimable(multiples, fitted):
        return {"name": text, "estimate": None, "std_error": None}
    variance = dot(multiples, apply(fit.covariance, multiples)) * fitted.variance_factor
    error = math.sqrt(max(variance, 0))
    return {"name": text, "estimate": finite(dot(multiples, fit.estimates)), "std_error": finite(error)}


def _is_estimable(multiples: Array, fitted: Fitted) -> bool:
    is_used = multiples != 0
    if not fitted.fit.kept[is_used].all():
        return False
    if not fitted.fit.infinite[is_used].any():
        return True
    if fitted.objective.is_robust:
        return False  # The robust covariances of infinite coefficients have too few correct digits to subtract.
    before, after = (multiply(multiples[None], root) for root in fitted.fit.roots)
    return not are_infinite(before, after).any()


class _Parser:
    """Each value is a vector: the coefficients' multiples, followed by a constant."""

    def __init__(self, text: str, names: Sequence[str]) -> None:
        self._text = text
        self._rest = text.strip()
        self._names = names
        spellings = [(each, name) for name in names for each in (name, f"`{name}`") if each in text]
        self._spellings = sorted(spellings, key=lambda pair: -len(pair[0]))

    def parse(self) -> Array:
        value = self._sum(0)
        if self._rest and self._rest.replace(" ", "") not in ("=0", "==0"):
            self._fail(f"expected +, -, * or / before {self._rest[:40]!r}")
        if not np.isfinite(value).all():
            self._fail("it divides by zero, or a number is too large")
        if value[_CONSTANT] or not value.any():
            self._fail("it must be a sum of multiples of coefficients, without a constant")
        return value[_MULTIPLES]

    def _sum(self, depth: int) -> Array:
        value = self._product(depth)
        while self._rest.startswith(("+", "-")):
            value = value + self._product(depth)
        return value

    def _product(self, depth: int) -> Array:
        value = self._factor(depth)
        while self._rest.startswith(("*", "/")):
            is_division = self._take(1) == "/"
            other = self._factor(depth)
            if other[_MULTIPLES].any() and (is_division or value[_MULTIPLES].any()):
                self._fail("a coefficient can only be multiplied or divided by a number. An interaction is a:b")
            if is_division:
                value = value / other[_CONSTANT]
            elif other[_MULTIPLES].any():
                value = value[_CONSTANT] * other
            else:
                value = value * other[_CONSTANT]
        return value

    def _factor(self, depth: int) -> Array:
        value = np.zeros(len(self._names) + 1)
        sign = 1
        while self._rest.startswith(("+", "-")):
            sign *= -1 if self._take(1) == "-" else 1
        if name := self._name():
            value[self._names.index(name)] = 1
        elif number := _NUMBER.match(self._rest):
            value[_CONSTANT] = float(self._take(number.end()))
        elif self._rest.startswith("(") and depth < _NESTING_MAX:
            self._take(1)
            value = self._sum(depth + 1)
            if self._take(1) != ")":
                self._fail("a parenthesis is not closed")
        else:
            self._fail(
                f"expected a coefficient at {self._rest[:40]!r}. A reference level has none, and neither has a level "
                f"without rows. Choose from: {listed(self._names)}"
            )
        return sign * value

    def _name(self) -> str | None:
        """Names may contain operators, as `treatrIFN-g` does, so the longest one wins."""
        for spelling, name in self._spellings:
            if self._rest.startswith(spelling) and not re.match(r"[\w.:]", self._rest[len(spelling) :]):
                if self._names.count(name) > 1:
                    self._fail(f"two coefficients are named {spelling}. Rename a column")
                self._take(len(spelling))
                return name
        return None

    def _take(self, characters: int) -> str:
        taken = self._rest[:characters]
        self._rest = self._rest[characters:].lstrip()
        return taken

    def _fail(self, problem: str) -> NoReturn:
        raise AnalyticsError(f"In the contrast {self._text!r}, {problem}.")
