"""The design matrix of a model, with R's treatment contrasts, names and order. It is built a few rows at a time."""

import itertools
import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, TypeAlias

import numpy as np
from numpy.typing import NDArray

from node.analytics.errors import AnalyticsError
from node.analytics.queries.regression.algebra import Array
from node.analytics.queries.regression.splines import natural_spline
from node.analytics.spec.formula.levels import declared_numbers, is_factor, is_logical, level_labels, level_numbers
from node.analytics.spec.query import Analysis
from node.analytics.spec.regression import Cox, Glm, Term, Variable, term_label
from node.analytics.sums.frame import Frame

PARAMETERS_MAX: Final = 200
INTERCEPT: Final = "(Intercept)"
CHUNK_VALUES: Final = 2**17
"""The size of the part of a design matrix that exists at one time."""

Rows: TypeAlias = slice | NDArray[np.intp]


@dataclass(frozen=True, slots=True)
class Column:
    """A product of numeric variables and of indicators."""

    name: str
    term: str
    parts: tuple[tuple[int, int | None], ...]
    """Indices into the model's variables, each with an indicator's level, a spline's function, or None for a number."""


class Design:
    """The columns of a model, given the levels that have rows."""

    def __init__(
        self,
        analysis: Analysis,
        query: Glm | Cox,
        present: Mapping[str, Sequence[int]] | None = None,
        exponents: Mapping[Variable, int] | None = None,
    ) -> None:
        """Without `present`, all declared levels count. A numeric variable is divided by 2 to its exponent."""
        self._analysis, self._query = analysis, query
        self._variables = query.variables
        self._exponents = [(exponents or {}).get(variable, 0) for variable in self._variables]
        self.levels = {
            variable: self._order_levels(variable, present)
            for variable in self._variables
            if is_factor(analysis.plan, variable)
        }
        """Each factor's levels, with the reference first."""
        self.references: dict[str, str] = {}
        """The reference level of each factor that has one."""
        self.has_intercept = isinstance(query, Glm) and query.intercept
        self.columns = [Column(INTERCEPT, INTERCEPT, ())] if self.has_intercept else []
        # Without an intercept, the first factor keeps all its levels. Cox's baseline hazard acts as an intercept.
        self._lacks_intercept = isinstance(query, Glm) and not query.intercept
        for index, term in enumerate(query.terms):
            self.columns += self._expand(term, query.terms[:index])

    def chunks(self, rows: int) -> Iterator[slice]:
        """Consecutive ranges of rows."""
        step = CHUNK_VALUES // max(len(self.columns), 8)
        return (slice(start, min(start + step, rows)) for start in range(0, rows, step))

    def matrix(self, frame: Frame, rows: Rows) -> Array:
        """The scaled design matrix of some rows, transposed."""
        sources = [
            frame.codes[variable.column][rows]
            if variable in self.levels
            else natural_spline(base_values(self._analysis, variable, frame, rows), variable.knots)
            if variable.knots
            else scaled_values(self._analysis, variable, frame, rows, exponent)
            for variable, exponent in zip(self._variables, self._exponents, strict=True)
        ]
        matrix = np.ones((len(self.columns), rows.stop - rows.start if isinstance(rows, slice) else len(rows)))
        for values, column in zip(matrix, self.columns, strict=True):
            for index, level in column.parts:
                source = sources[index]
                values *= source if level is None else source[level] if source.ndim == 2 else source == level
        return matrix

    def exponent(self, column: Column) -> int:
        """`matrix` has the column divided by 2 to this power."""
        return sum(self._exponents[at] * self._variables[at].power for at, level in column.parts if level is None)

    def _order_levels(self, variable: Variable, present: Mapping[str, Sequence[int]] | None) -> list[int]:
        declared = self._analysis.levels(variable.column)
        # R drops a factor's empty levels, but a logical column always has both.
        is_flag = is_logical(declared) and bool(declared_numbers(self._analysis.plan, variable.column))
        keeps_all = present is None or (variable.transform in ("none", "expression") and is_flag)
        levels = range(len(declared)) if present is None or keeps_all else present[variable.column]
        return sorted(levels, key=lambda level: declared[level] != self._query.references.get(variable.column))

    def _expand(self, term: Term, earlier: Sequence[Term]) -> list[Column]:
        choices: list[list[tuple[str, int, int | None]]] = []
        for variable in term:
            index = self._variables.index(variable)
            if variable.knots:
                choices.append([(f"{variable.label}{at + 1}", index, at) for at in range(len(variable.knots) - 1)])
                continue
            if variable not in self.levels:
                choices.append([(variable.label, index, None)])
                continue
            declared, levels = self._analysis.levels(variable.column), self.levels[variable]
            labels = level_labels(declared) if declared_numbers(self._analysis.plan, variable.column) else declared
            # R omits the reference level if an earlier term contains the rest of this one.
            rest = set(term) - {variable}
            if not self._lacks_intercept and levels and (not rest or any(rest.issubset(each) for each in earlier)):
                self.references[variable.label] = labels[levels[0]]
                levels = levels[1:]
            self._lacks_intercept = False
            choices.append([(variable.label + labels[level], index, level) for level in levels])
        if len(self.columns) + math.prod(map(len, choices)) > PARAMETERS_MAX:
            raise AnalyticsError(
                f"With {term_label(term)}, the model has more than {PARAMETERS_MAX} parameters. "
                "Remove terms, or use factors with fewer levels."
            )
        # The first variable's levels vary fastest.
        products = (parts[::-1] for parts in itertools.product(*choices[::-1]))
        return [
            Column(":".join(part[0] for part in parts), term_label(term), tuple(part[1:] for part in parts))
            for parts in products
        ]


def column_values(analysis: Analysis, name: str, frame: Frame, rows: Rows = slice(None)) -> Array:
    """A column as numbers. Its levels must be numbers or logical values if it is categorical."""
    if analysis.is_numeric(name):
        return frame.numbers[name][rows]
    return np.array(level_numbers(analysis.levels(name)))[frame.codes[name][rows]]


def base_values(analysis: Analysis, variable: Variable, frame: Frame, rows: Rows = slice(None)) -> Array:
    """A numeric variable before its power is taken."""
    values = column_values(analysis, variable.column, frame, rows)
    return (
        np.log(values) if variable.transform == "log" else np.sqrt(values) if variable.transform == "sqrt" else values
    )


def scaled_values(analysis: Analysis, variable: Variable, frame: Frame, rows: Rows, exponent: int) -> Array:
    """A numeric variable, whose base is divided by 2 to the exponent."""
    base = values = base_values(analysis, variable, frame, rows) * math.ldexp(1, -exponent)
    for _ in range(variable.power - 1):
        values = values * base
    return values
