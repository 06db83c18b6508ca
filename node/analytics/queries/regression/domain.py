"""The values for which a model is defined. A row outside them stops the query, and is never dropped silently."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final

import numpy as np
from numpy.typing import NDArray

from node.analytics.errors import Blocked, Rule
from node.analytics.queries.regression.design import base_values, column_values
from node.analytics.spec.query import Analysis
from node.analytics.spec.regression import Regression, Variable
from node.analytics.sums.frame import Frame
from node.analytics.sums.procedure import Size, Steps, counts

_UNDEFINED: Final = "The model is undefined for some rows"


@dataclass(frozen=True, slots=True)
class Constraint:
    """A condition that every row must meet."""

    text: str
    """Such as "log(dose) needs dose > 0"."""
    valid_rows: Callable[[Frame], NDArray[np.bool_]]
    remedy: str = ""
    """How to drop the other rows, if this is the likeliest constraint to fail. Only a model's first can have one."""


class Domain:
    """A model's constraints: those of its kind, then those of its functions, and that of its weights."""

    def __init__(self, analysis: Analysis, query: Regression, own: Sequence[Constraint]) -> None:
        self._analysis = analysis
        self._query = query
        self._constraints = [*own, *_function_constraints(analysis, query), *_weight_constraints(analysis, query)]
        self.size = Size(counts=1 + len(self._constraints))
        """Of the sum in `check_pooled`: all rows, and those that fail each constraint."""

    def check_site(self, frame: Frame) -> None:
        """Raise `Blocked` if the site must veto. Outside guarded studies, `check_pooled` checks the constraints."""
        for text in self._query.computed_columns:
            if text in frame.numbers and np.isinf(frame.numbers[text]).any():
                raise Blocked(
                    Rule.DOMAIN,
                    f"{text} is infinite in some rows, such as after a division by 0 or log(0). Change it, or "
                    "exclude those rows with --where.",
                )
        if self._analysis.is_guarded and any(self._count_invalid(frame)):
            raise Blocked(Rule.DOMAIN, self.explain_veto())

    def check_pooled(self) -> Steps[None]:
        """Count the rows that fail each constraint, and raise `Blocked` if there are any."""
        if self._analysis.is_guarded or not self._constraints:
            return
        total, *invalid = yield from counts(self.size.counts, lambda frame: [frame.rows, *self._count_invalid(frame)])
        k = self._analysis.k
        failed = []
        for constraint, rows in zip(self._constraints, invalid, strict=True):
            if rows:
                shown = f"fewer than {k}" if rows < k else f"{rows:,}"
                failed.append(f"{constraint.text}, which fails in {shown} of {total:,} rows")
        if failed:
            command = "`lepton study amend --missing COLUMN=CODE`" if k > 1 else "--missing COLUMN=CODE"
            raise Blocked(
                Rule.DOMAIN,
                f"{_UNDEFINED}: {'; '.join(failed)}. No row is dropped silently."
                f"{_zeros_advice(failed)} Leave those rows out with --where, or declare a code with {command}.",
            )

    def explain_veto(self) -> str:
        """A veto cannot say which constraint failed, so this lists them, the likeliest first."""
        needs = [constraint.text for constraint in self._constraints]
        needs += [f"{text} must be finite" for text in self._query.computed_columns if self._analysis.is_numeric(text)]
        if not needs:
            return "A site has values that are too large for this model. Declare them as `missing` codes in the study."
        start = _UNDEFINED
        if self._constraints and (remedy := self._constraints[0].remedy):
            likeliest, *needs = needs
            start = f"{_UNDEFINED}: {likeliest}. To drop those rows, {remedy}."
            if not needs:
                return start
            start += " If that doesn't help"
        return (
            f"{start}: {'; '.join(needs)}. No row is dropped silently.{_zeros_advice(needs)} To leave "
            "those rows out, use `lepton study amend` with --missing COLUMN=CODE, or with --where CONDITION."
        )

    def _count_invalid(self, frame: Frame) -> list[int]:
        with np.errstate(all="ignore"):
            return [int(np.count_nonzero(~constraint.valid_rows(frame))) for constraint in self._constraints]


def _function_constraints(analysis: Analysis, query: Regression) -> list[Constraint]:
    def is_defined(variable: Variable, frame: Frame) -> NDArray[np.bool_]:
        return np.isfinite(base_values(analysis, variable, frame))

    bounds = {"log": "> 0", "sqrt": ">= 0"}
    return [
        Constraint(f"{each.label} needs {each.column} {bounds[each.transform]}", partial(is_defined, each))
        for each in (*query.variables, *query.responses)
        if each.transform in bounds
    ]


def _weight_constraints(analysis: Analysis, query: Regression) -> list[Constraint]:
    if query.weights is None:
        return []
    weights = partial(column_values, analysis, query.weights)
    if query.allows_zero_weights:
        return [Constraint(f"--weights needs {query.weights} >= 0", lambda frame: weights(frame) >= 0)]
    return [Constraint(f"--weights needs {query.weights} > 0", lambda frame: weights(frame) > 0)]


def _zeros_advice(needs: list[str]) -> str:
    has_log = any(need.startswith("log(") for need in needs)
    return " If zeros are real, use sqrt() instead of log()." if has_log else ""
