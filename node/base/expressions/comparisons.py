"""Finds what a condition compares, so that tools can check its literals. Evaluation never depends on this module.

Each operand is reduced to the terms that it can stand for. A list stands for its items, a loop variable for those of
its list, and `a ? b : c` for both branches. Whatever has no such form, such as a size, is left out.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from fractions import Fraction
from itertools import islice, product
from typing import TYPE_CHECKING

from node.base.expressions.allowed import position_at
from node.base.expressions.errors import Place
from node.base.expressions.language import Condition, Kind, Number, syntax_tree

if TYPE_CHECKING:
    from node._proto.expression_pb2 import Checked, Node

TERMS_MAX = 512
"""How many combinations of two operands' terms are followed. A condition is too short for a longer list."""

_RELATIONS = {
    **{f"_{sign}_": sign for sign in ("==", "!=", "<", "<=", ">", ">=")},
    **{name: name for name in ("startsWith", "endsWith", "contains")},
    "@in": "in",
}
_JUNCTIONS = {"_&&_": "&&", "_||_": "||"}


@dataclass(frozen=True, slots=True)
class Sum:
    """A linear combination of integer variables, plus a constant."""

    constant: Fraction
    weights: Mapping[str, Fraction] = field(default_factory=dict)

    def plus(self, other: "Sum") -> "Sum":
        """The sum of both, without the variables that cancel."""
        weights = dict(self.weights)
        for name, weight in other.weights.items():
            weights[name] = weight + weights.get(name, 0)
        return Sum(self.constant + other.constant, {name: weight for name, weight in weights.items() if weight})

    def times(self, factor: Fraction | int) -> "Sum":
        """The product with a constant."""
        return Sum(self.constant * factor, {name: weight * factor for name, weight in self.weights.items()})


@dataclass(frozen=True, slots=True)
class String:
    """A string literal."""

    value: str
    place: Place


@dataclass(frozen=True, slots=True)
class Variable:
    """A variable that is not an integer, or any of its items."""

    name: str


Term = Sum | String | Variable
_Scope = Mapping[str, list[Term]]


@dataclass(frozen=True, slots=True)
class Comparison:
    """Two terms that a condition compares."""

    left: Term
    relation: str
    """An operator such as `<=` or `in`, or a method of strings such as `startsWith`."""
    right: Term
    place: Place


@dataclass(frozen=True, slots=True)
class Junction:
    """The operands of a chain of `&&`, or of `||`, that each compare exactly two terms."""

    operator: str
    comparisons: tuple[Comparison, ...]
    place: Place


def comparisons_in(condition: Condition, variables: Mapping[str, Kind]) -> Iterator[Comparison | Junction]:
    """All comparisons and junctions of a condition, however deeply they are nested."""
    tree = syntax_tree(condition.program)
    return _Walker(tree, condition.text, variables).walk(tree.expr, {})


@dataclass(frozen=True, slots=True)
class _Walker:
    tree: "Checked"
    text: str
    variables: Mapping[str, Kind]

    def walk(self, node: "Node", scope: _Scope) -> Iterator[Comparison | Junction]:
        if node.HasField("comprehension_expr"):
            loop = node.comprehension_expr
            yield from self.walk(loop.iter_range, scope)
            yield from self.walk(loop.loop_step, {**scope, loop.iter_var: self._terms(loop.iter_range, scope)})
            return
        function = node.call_expr.function
        children = _children(node)
        if function in _JUNCTIONS:
            children = list(_chain(node, function))
            operands = [self._comparisons(child, scope) for child in children if _is_plain(child)]
            single = tuple(operand[0] for operand in operands if len(operand) == 1)
            yield Junction(_JUNCTIONS[function], single, self._place(node))
        yield from self._comparisons(node, scope)
        for child in children:
            yield from self.walk(child, scope)

    def _comparisons(self, node: "Node", scope: _Scope) -> list[Comparison]:
        relation = _RELATIONS.get(node.call_expr.function)
        if relation is None:
            return []
        return [Comparison(left, relation, right, self._place(node)) for left, right in self._pairs(node, scope)]

    def _pairs(self, node: "Node", scope: _Scope) -> Iterator[tuple[Term, Term]]:
        left, right = _children(node)
        return islice(product(self._terms(left, scope), self._terms(right, scope)), TERMS_MAX)

    def _terms(self, node: "Node", scope: _Scope) -> list[Term]:
        if node.const_expr.HasField("string_value"):
            return [String(node.const_expr.string_value, self._place(node))]
        if node.const_expr.HasField("int64_value"):
            return [Sum(Fraction(node.const_expr.int64_value))]
        if node.HasField("ident_expr"):
            return self._named(node.ident_expr.name, scope)
        children = _children(node)
        if node.HasField("list_expr"):
            return [term for item in children for term in self._terms(item, scope)][:TERMS_MAX]
        match function := node.call_expr.function:
            case "_?_:_":
                _, then, otherwise = children
                return [*self._terms(then, scope), *self._terms(otherwise, scope)]
            case "_[_]":
                return self._terms(children[0], scope)
            case "-_":
                return [term.times(-1) for term in self._terms(children[0], scope) if isinstance(term, Sum)]
            case "_+_" | "_-_" | "_*_" | "_/_":
                results = (_combined(left, function, right) for left, right in self._pairs(node, scope))
                return [term for term in results if term is not None]
        return []

    def _named(self, name: str, scope: _Scope) -> list[Term]:
        if name in scope:
            return scope[name]
        if isinstance(self.variables.get(name), Number):
            return [Sum(Fraction(0), {name: Fraction(1)})]
        return [Variable(name)]

    def _place(self, node: "Node") -> Place:
        return position_at(self.text, self.tree.source_info.positions.get(node.id, 0))


def _children(node: "Node") -> "list[Node]":
    """The operands of a call, or the items of a list."""
    call = node.call_expr
    target = [call.target] if call.HasField("target") else []
    return [*target, *call.args, *node.list_expr.elements]


def _chain(node: "Node", function: str) -> "Iterator[Node]":
    if node.call_expr.function != function:
        yield node
        return
    for child in _children(node):
        yield from _chain(child, function)


def _is_plain(node: "Node") -> bool:
    """Whether it has no choice among values, of which `_terms` may have left some out."""
    return node.call_expr.function not in ("_?_:_", "_[_]", "@in") and all(map(_is_plain, _children(node)))


def _combined(left: Term, function: str, right: Term) -> Term | None:
    if isinstance(left, String) and isinstance(right, String):
        return String(left.value + right.value, left.place)
    if not (isinstance(left, Sum) and isinstance(right, Sum)):
        return None
    match function:
        case "_+_":
            return left.plus(right)
        case "_-_":
            return left.plus(right.times(-1))
        case "_*_" if not left.weights:
            return right.times(left.constant)
        case "_*_" if not right.weights:
            return left.times(right.constant)
        case "_/_" if not right.weights and right.constant:
            quotient = left.times(1 / right.constant)
            return quotient if quotient.weights else Sum(Fraction(int(quotient.constant)))
    return None
