"""Evaluates a list of conditions in order and returns the first match.

A condition that fails to evaluate, because of an error or a missing value, ends the search: later conditions may rely
on it.

For speed, groups of conditions are combined into one expression that returns the index of the first match, which is
three times as fast. If that expression fails, the group is evaluated one condition at a time.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import TYPE_CHECKING

from node.base.expressions.errors import ExpressionError
from node.base.expressions.language import Condition, Language, Reader, Value

if TYPE_CHECKING:
    from cel_expr_python import cel

GROUP = 16
"""How many conditions are combined in one expression. The library allows expressions to be nested 32 levels deep."""


@dataclass(frozen=True, slots=True)
class Hit:
    """The condition with this index, from 0, is the first that is true."""

    index: int


@dataclass(frozen=True, slots=True)
class Missed:
    """No condition is true."""


@dataclass(frozen=True, slots=True)
class EvaluationFailed:
    """The condition with this index failed to evaluate."""

    index: int


class ConditionList:
    """Compiled conditions, in their order."""

    def __init__(self, language: Language, conditions: Sequence[Condition]) -> None:
        self._language = language
        self._conditions = tuple(conditions)
        self.variables = frozenset[str]().union(*(condition.variables for condition in conditions))
        self.cost = sum(condition.cost for condition in conditions)

    def first_match(self, values: Mapping[str, Value]) -> Hit | Missed | EvaluationFailed:
        """Find the first true condition. A value above its type's size limit gives `EvaluationFailed(0)`."""
        activation = self._reader.activation(values)
        if activation is None:
            return EvaluationFailed(0)
        for first, program in self._groups:
            number = None if program is None else _evaluate(program, activation)
            if number is None or isinstance(number, bool):
                outcome = self._one_by_one(first, activation)
                if not isinstance(outcome, Missed):
                    return outcome
            elif number >= 0:
                return Hit(first + number)
        return Missed()

    def _one_by_one(self, first: int, activation: cel.Activation) -> Hit | Missed | EvaluationFailed:
        for index, condition in enumerate(self._conditions[first : first + GROUP], start=first):
            value = _evaluate(condition.program, activation)
            if value is True:
                return Hit(index)
            if value is not False:
                return EvaluationFailed(index)
        return Missed()

    @cached_property
    def _reader(self) -> Reader:
        return self._language.reader(self.variables)

    @cached_property
    def _groups(self) -> tuple[tuple[int, cel.Expression | None], ...]:
        """(index of the group's first condition, combined expression); None if it would be nested too deeply."""
        groups: list[tuple[int, cel.Expression | None]] = []
        for first in range(0, len(self._conditions), GROUP):
            conditions = self._conditions[first : first + GROUP]
            # The line break ends a comment that the condition may end with.
            steps = "".join(f"({condition.text}\n) ? {number} : " for number, condition in enumerate(conditions))
            try:
                groups.append((first, self._language.program(f"{steps}-1")))
            except ExpressionError:
                groups.append((first, None))
        return tuple(groups)


def _evaluate(program: cel.Expression, activation: cel.Activation) -> bool | int | None:
    """The expression's value if it is true, false or a number; else None."""
    try:
        value = program.eval(activation).value()
    except RuntimeError:
        # The library raises this when its own cost limit is reached.
        return None
    return value if isinstance(value, int) else None
