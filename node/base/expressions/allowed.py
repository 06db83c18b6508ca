"""Validates expressions against an allowlist of CEL syntax, and computes their worst-case cost.

Anything not on the allowlist is rejected, including features of later CEL versions. In particular:

- floating-point numbers, because CPUs may round them differently;
- `dyn`, null, messages, unsigned numbers and bytes, because their types are only known during evaluation;
- maps, because their order differs between processes;
- `map`, `filter`, `exists_one` and all other loops but `exists` and `all` over a list, which return true or false;
- times, durations and time zones, because time zone databases differ between machines; times are integer milliseconds;
- regular expressions and conversions, because versions of libraries treat special cases differently.

The cost depends on the syntax and on the maximum sizes of the variables, never on their values: a loop over a list of
at most k items costs k times its body.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from node.base.expressions.errors import ExpressionError, Place, Reason
from node.base.extras import optional_imports

with optional_imports("cel_expr_python"):
    from node._proto.expression_pb2 import Checked, Node

BYTES_PER_STEP = 64
"""How many bytes can be compared or copied in one step."""
DEPTH_MAX = 64
"""The library has a lower limit of its own. This one protects the recursion here if that ever changes."""
COST_MAX = 10_000
"""The maximum number of steps of one expression, which take about a millisecond."""

_BOOL, _INT, _STRING = 1, 2, 5

_CHEAP = frozenset(
    {
        *("logical_and", "logical_or", "logical_not", "not_strictly_false", "conditional"),
        *(f"{operation}_int64" for operation in ("add", "subtract", "multiply", "divide", "modulo", "negate")),
        *(f"{order}_int64" for order in ("less", "less_equals", "greater", "greater_equals")),
        *("index_list", "size_list", "list_size"),
    }
)
"""Operations that take one step, by the library's names."""
_READING = frozenset(
    {
        *("equals", "not_equals", "starts_with_string", "ends_with_string", "size_string", "string_size"),
        *(f"{order}_string" for order in ("less", "less_equals", "greater", "greater_equals")),
    }
)
"""Operations that read their operands once."""
_ADD_STRING, _IN_LIST, _CONTAINS = "add_string", "in_list", "contains_string"
_ALLOWED = _CHEAP | _READING | {_ADD_STRING, _IN_LIST, _CONTAINS}


@dataclass(frozen=True, slots=True)
class Size:
    """The maximum size of a value."""

    bytes_max: int = 0
    """The size of a string, or of each item of a list."""
    items_max: int | None = None
    """The length of a list; None for other types."""

    @property
    def steps(self) -> int:
        """How many steps it takes to read the value."""
        items = 1 if self.items_max is None else self.items_max
        return items * (1 + self.bytes_max // BYTES_PER_STEP)


@dataclass(frozen=True, slots=True)
class Usage:
    """The variables that an expression uses, and its maximum cost in steps."""

    variables: frozenset[str]
    cost: int


def check(checked: Checked, text: str, sizes: Mapping[str, Size]) -> Usage:
    """Check an expression. Raises `ExpressionError`, with a position in `text`, if it is not allowed."""
    checker = _Checker(checked, text, sizes)
    total_cost = checker.cost(checked.expr, {}, 0)[0]
    if checked.type_map[checked.expr.id].primitive != _BOOL:
        message = "the expression must evaluate to true or false; use a comparison"
        raise ExpressionError(Reason.NOT_A_CONDITION, message)
    if total_cost > COST_MAX:
        message = f"the expression may take {total_cost:,} steps; the limit is {COST_MAX:,}"
        raise ExpressionError(Reason.TOO_COSTLY, message)
    return Usage(frozenset(checker.read), total_cost)


_Scope = Mapping[str, Size]


@dataclass(slots=True)
class _Checker:
    checked: Checked
    text: str
    sizes: Mapping[str, Size]
    read: set[str] = field(default_factory=set)

    def cost(self, node: Node, scope: _Scope, depth: int) -> tuple[int, Size]:
        """(maximum number of steps, maximum size of the value)."""
        if depth > DEPTH_MAX:
            raise self._not_allowed(node, "the expression is nested too deeply")
        self._check_type(node)
        match node.WhichOneof("kind"):
            case "const_expr":
                return self._constant(node)
            case "ident_expr":
                return self._name(node, scope)
            case "call_expr":
                return self._call(node, scope, depth)
            case "list_expr":
                return self._list(node, scope, depth)
            case "comprehension_expr":
                return self._loop(node, scope, depth)
            case _:
                raise self._not_allowed(node, "maps, messages and their fields are not allowed")

    def _check_type(self, node: Node) -> None:
        if node.id not in self.checked.type_map:
            raise self._not_allowed(node, "a part of the expression has no type")
        node_type = self.checked.type_map[node.id]
        scalar = node_type.list_type.elem_type if node_type.WhichOneof("kind") == "list_type" else node_type
        if scalar.WhichOneof("kind") != "primitive" or scalar.primitive not in (_BOOL, _INT, _STRING):
            message = "only booleans, integers, strings and lists of them are allowed"
            raise self._not_allowed(node, f"{message} (to test for an empty list, use size(...) == 0)")

    def _constant(self, node: Node) -> tuple[int, Size]:
        kind = node.const_expr.WhichOneof("kind")
        if kind is None:
            raise self._not_allowed(node, "only integer, string and boolean literals are allowed")
        return 1, Size(len(node.const_expr.string_value.encode()))

    def _name(self, node: Node, scope: _Scope) -> tuple[int, Size]:
        name = node.ident_expr.name
        if name in scope:
            return 1, scope[name]
        if name not in self.sizes:
            raise self._not_allowed(node, f"{name} is not a variable; type names are not allowed")
        self.read.add(name)
        return 1, self.sizes[name]

    def _list(self, node: Node, scope: _Scope, depth: int) -> tuple[int, Size]:
        if node.list_expr.optional_indices:
            raise self._not_allowed(node, "optional items are not allowed")
        items = [self.cost(item, scope, depth + 1) for item in node.list_expr.elements]
        largest = max((size.bytes_max for _, size in items), default=0)
        return 1 + sum(steps for steps, _ in items), Size(largest, len(items))

    def _call(self, node: Node, scope: _Scope, depth: int) -> tuple[int, Size]:
        call = node.call_expr
        overloads = self.checked.reference_map[node.id].overload_id if node.id in self.checked.reference_map else ()
        if not overloads or any(overload not in _ALLOWED for overload in overloads):
            raise self._not_allowed(node, f"{_display_name(call.function)} is not allowed here")
        operands = [*([call.target] if call.HasField("target") else []), *call.args]
        parts = [self.cost(operand, scope, depth + 1) for operand in operands]
        sizes = [size for _, size in parts]
        work, result = max((_work(overload, sizes) for overload in overloads), key=lambda candidate: candidate[0])
        return sum(steps for steps, _ in parts) + work, result

    def _loop(self, node: Node, scope: _Scope, depth: int) -> tuple[int, Size]:
        """Allow only what `exists` and `all` expand to: a loop whose accumulator is true or false."""
        loop = node.comprehension_expr
        if loop.iter_var2 or loop.accu_init.const_expr.WhichOneof("kind") != "bool_value":
            raise self._not_allowed(node, "the only loops allowed are exists() and all()")
        steps, range_size = self.cost(loop.iter_range, scope, depth + 1)
        if range_size.items_max is None:
            raise self._not_allowed(node, "exists() and all() require a list")
        outer = {**scope, loop.accu_var: Size()}
        inner = {**outer, loop.iter_var: Size(range_size.bytes_max)}
        start, _ = self.cost(loop.accu_init, scope, depth + 1)
        item_steps = sum(self.cost(part, inner, depth + 1)[0] for part in (loop.loop_condition, loop.loop_step))
        end, _ = self.cost(loop.result, outer, depth + 1)
        return steps + start + end + range_size.items_max * item_steps, Size()

    def _not_allowed(self, node: Node, message: str) -> ExpressionError:
        return ExpressionError(Reason.NOT_ALLOWED, message, self._position(node))

    def _position(self, node: Node) -> Place | None:
        positions = self.checked.source_info.positions
        if node.id not in positions:
            return None
        return position_at(self.text, positions[node.id])


def position_at(text: str, at: int) -> Place:
    """The line and column of the character with this index."""
    before = text[:at]
    return Place(before.count("\n") + 1, len(before) - before.rfind("\n"))


def _work(overload: str, sizes: list[Size]) -> tuple[int, Size]:
    """(steps of the operation without its operands, maximum size of its result)."""
    if overload == "index_list":
        return 1, replace(sizes[0], items_max=None)
    if overload == "conditional":
        lists = [size.items_max for size in sizes[1:] if size.items_max is not None]
        return 1, Size(max(size.bytes_max for size in sizes[1:]), max(lists, default=None))
    if overload in _CHEAP:
        return 1, Size()
    if overload == _ADD_STRING:
        joined = Size(sum(size.bytes_max for size in sizes))
        return joined.steps, joined
    if overload == _CONTAINS:
        # The library compares the whole text again at each position.
        return 1 + sizes[0].bytes_max * max(1, sizes[1].bytes_max) // BYTES_PER_STEP, Size()
    if overload == _IN_LIST:
        return sizes[1].steps, Size()
    return sum(size.steps for size in sizes), Size()


def _display_name(function: str) -> str:
    """A function's name without the signs that CEL puts around the names of operators."""
    return function.strip("_@") or function
