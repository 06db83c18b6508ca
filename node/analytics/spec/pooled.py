"""The functions whose value depends on all sites' rows, such as `median(age)` and `scale(age)`.

A `Resolver` replaces each by its constants. Until the first rounds of the query have computed them, placeholders stand
in, which give an expression its kind and its number of levels. See docs/internals/formulas.md#pooled-constants.

With `among(x, condition)` as its argument, a function takes its constants from the rows that meet the condition, and
still has a value in every row. The sites summarize `ifelse(condition, x, NA)`, so the same disclosure rules apply.
"""

from collections.abc import Mapping
from dataclasses import replace
from typing import Any, Final, Literal, NamedTuple

from node.analytics.errors import AnalyticsError
from node.analytics.spec.expressions.evaluation import Evaluator
from node.analytics.spec.expressions.syntax import AMONG, Node
from node.analytics.spec.expressions.values import arguments, split_among
from node.analytics.spec.plan import Plan, type_of

SUMMARIES: Final = ("mean", "sd", "median", "min", "max", "range", "IQR", "quantile", "scale")
USED_LEVELS_MAX: Final = 52
"""A constant has one bit for each level."""
_FACTORS: Final = ("factor", "as.factor", "addNA", "interaction")
_PROBABILITIES: Final = {"median": (0.5,), "min": (0.0,), "max": (1.0,), "range": (0.0, 1.0), "IQR": (0.25, 0.75)}
_QUARTILES: Final = (0.0, 0.25, 0.5, 0.75, 1.0)
_TRUE: Final = ("TRUE", "T")
_FALSE: Final = ("FALSE", "F")


class Statistic(NamedTuple):
    """One number about the pooled values of an expression."""

    argument: Node
    name: Literal["mean", "sd", "quantile", "levels", "alpha", "norm2"]
    """`levels` has bit i set if the position i + 1 occurs. The last two are the coefficients of R's `poly`."""
    at: float = 0
    """A quantile's probability, or a coefficient's degree."""

    @property
    def placeholder(self) -> float:
        """Ordered as real values would be, as long as they are, and unlike any constant that a user writes."""
        if self.name == "levels":
            return 2.0**USED_LEVELS_MAX - 1
        if self.name == "quantile":
            return 1000.1234567890123 + 10.987654321098765 * self.at
        return 1005.2468013579246 if self.name == "mean" else 1.3579246801357924


class ResolvedPlan(Plan):
    """A plan with the constants of one query. It is never encoded."""

    constants: Mapping[Any, float]
    """By `Statistic`."""

    @staticmethod
    def of(plan: Plan, constants: Mapping[Statistic, float]) -> ResolvedPlan:
        return ResolvedPlan.model_construct(**dict(plan), constants=dict(constants))


class Resolver:
    """Replaces summaries by numbers, and records which it needed. Raises `AnalyticsError`."""

    def __init__(self, plan: Plan | None = None) -> None:
        self._plan = plan
        self._constants = plan.constants if isinstance(plan, ResolvedPlan) else {}
        self.needed: list[Statistic] = []
        """Each follows those that its own argument needs."""

    @property
    def has_placeholders(self) -> bool:
        return any(statistic not in self._constants for statistic in self.needed)

    def value(self, statistic: Statistic) -> float:
        statistic = statistic._replace(argument=summarized(statistic.argument))
        if not statistic.argument.reads_rows:
            raise AnalyticsError(f"{statistic.argument} uses no column, so it has no summary. Write the number itself.")
        if statistic not in self.needed:
            self.resolve(statistic.argument)
            self.needed.append(statistic)
        return self._constants.get(statistic, statistic.placeholder)

    def resolve(self, node: Node) -> Node:
        """The expression without summaries."""
        if node.is_call("scale"):
            return self._scale(node)
        if node.is_call(*SUMMARIES):
            values = self._summary(node)
            return literal(values[0]) if len(values) == 1 else call("c", *map(literal, values))
        if node.is_call(*_FACTORS) and {*node.keywords} <= {"", "x"}:
            operands = [self._used_levels(operand, node.name) for operand in node.operands]
        else:
            operands = [self.resolve(operand) for operand in node.operands]
        resolved = replace(node, operands=tuple(operands))
        if node.is_call("factor") and node.keywords == ("",):
            # Unlike `factor` in a derived column, it takes a column with any number of numeric levels.
            return replace(resolved, name="as.factor")
        return resolved

    def _used_levels(self, node: Node, function: str) -> Node:
        """An argument of a function that makes a factor, without the levels that its `among` leaves unused."""
        x, condition = split_among(node)
        resolved = self.resolve(x)
        if condition is None:
            return resolved
        positions = call("as.numeric", call("as.factor", x))
        bits = int(self.value(Statistic(call(AMONG, positions, condition), "levels")))
        if self._plan is None:
            return resolved
        factor = call("as.factor", resolved)
        levels = type_of(self._plan.columns, factor).levels
        if len(levels) > USED_LEVELS_MAX:
            raise AnalyticsError(f"{x} has over {USED_LEVELS_MAX} levels. Write factor({x}, levels = c(...)).")
        used = [Node("text", level) for at, level in enumerate(levels) if bits >> at & 1]
        # As in R, only factor() drops the levels of what is already a factor.
        keeps_levels = function != "factor" and type_of(self._plan.columns, resolved).is_factor
        if keeps_levels or len(used) == len(levels):
            return resolved
        return Node("call", "factor", (factor, call("c", *used)), ("", "levels"))

    def _summary(self, node: Node) -> list[float]:
        name = node.name
        if name == "quantile":
            given = arguments(node, "quantile(x, probs)", 1, "x", "probs", "na.rm", "names")
            probabilities = _probabilities(given["probs"]) if "probs" in given else _QUARTILES
        else:
            given = arguments(node, f"{name}(x), or for each row pmin(a, b) or pmax(a, b)", 1, "x", "na.rm")
            probabilities = _PROBABILITIES.get(name, ())
            if "na.rm" in given and "na.rm" not in node.keywords:
                raise AnalyticsError(f"{node} takes one column. For each row, write pmin(a, b) or pmax(a, b).")
        if not probabilities:
            return [self.value(Statistic(given["x"], "mean" if name == "mean" else "sd"))]
        values = [self.value(Statistic(given["x"], "quantile", each)) for each in probabilities]
        return [values[1] - values[0]] if name == "IQR" else values

    def _scale(self, node: Node) -> Node:
        given = arguments(node, "scale(x, center, scale)", 1, "x", "center", "scale")
        centre = given.get("center", Node("constant", "TRUE"))
        spread = given.get("scale", Node("constant", "TRUE"))
        if str(spread) in _TRUE and str(centre) not in _TRUE:
            raise AnalyticsError(f"With its own center, {node} would not divide by the SD. Add scale = sd(x).")
        x, _ = split_among(given["x"])
        scaled = call("", self.resolve(x))
        for sign, option, default in (("-", centre, "mean"), ("/", spread, "sd")):
            if str(option) in _FALSE:
                continue
            constant = self.resolve(call(default, given["x"]) if str(option) in _TRUE else option)
            if constant.reads_rows:
                raise AnalyticsError(f"In {node}, center and scale must be TRUE, FALSE or a number.")
            scaled = call("", operator(sign, scaled, call("", constant)))
        return scaled


def summarized(argument: Node) -> Node:
    """The values that a summary of this argument uses. They are missing outside the rows of its `among`."""
    x, condition = split_among(argument)
    if condition is None:
        return argument
    return call("ifelse", condition, x, Node("constant", "NA"))


def constants_evaluator() -> Evaluator:
    """Evaluates expressions without columns."""
    return Evaluator(lambda name: type_of({}, Node("column", name)))


def is_true(node: Node | None) -> bool:
    """Whether an optional switch is on. Raises `AnalyticsError`."""
    if node is not None and str(node) not in (*_TRUE, *_FALSE):
        raise AnalyticsError(f"{node} must be TRUE or FALSE here.")
    return str(node) in _TRUE


def literal(value: float) -> Node:
    """A number with all its digits."""
    digits = Node("number", repr(abs(float(value))).removesuffix(".0"))
    return call("", operator("-", digits)) if value < 0 else digits


def call(name: str, *operands: Node) -> Node:
    """A call with unnamed arguments. Without a name, it is a pair of parentheses."""
    return Node("call", name, operands, ("",) * len(operands))


def operator(sign: str, *operands: Node) -> Node:
    """An operation. It prints without parentheses, so the caller adds any that its operands need."""
    return Node("operator", sign, operands)


def _probabilities(node: Node) -> tuple[float, ...]:
    """A list, which may be divided by a number, as in `0:4/4`."""
    evaluator = constants_evaluator()
    listed = node
    divisor = literal(1)
    if (node.kind, node.name) == ("operator", "/"):
        listed, divisor = node.operands
    while listed.is_call(""):
        (listed,) = listed.operands
    entries = evaluator.constants(listed)
    scale = evaluator.points(divisor)
    if len(scale) == 1 and scale[0] > 0 and all(entry.kind == "number" for entry in entries):
        probabilities = tuple(float(entry.data) / scale[0] for entry in entries)
        if all(0 <= each <= 1 for each in probabilities):
            return probabilities
    raise AnalyticsError(f"{node} must list probabilities from 0 to 1, such as c(0.25, 0.5) or 0:4/4.")
