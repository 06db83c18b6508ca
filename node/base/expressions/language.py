"""Compiles expressions over a given set of typed variables.

A variable is a boolean, an integer, a string or a list of strings. Its type states the maximum size of its values,
so that the cost of an expression is known before it is evaluated.
"""

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import cached_property
from typing import TYPE_CHECKING

from node.base.expressions import allowed
from node.base.expressions.errors import ExpressionError, Place, Reason
from node.base.expressions.tokens import first_invalid_character
from node.base.extras import optional_imports

with optional_imports("cel_expr_python"):
    from google.protobuf.any_pb2 import Any as AnyMessage
    from google.protobuf.message import DecodeError

    from node._proto.expression_pb2 import Checked

if TYPE_CHECKING:
    from cel_expr_python import cel

EXPRESSION_CHARACTERS_MAX = 1_000
BRACES_MAX = 4
"""Each level of nested maps doubles the time of the library's type check: 25 levels take minutes and exhaust memory.
`allowed` rejects maps, but only after that check. Braces in strings count too, so that quoting cannot hide one."""
INT_MAX = (1 << 63) - 1

_NOISE = re.compile(r" \(in container ''\)| \[INVALID_ARGUMENT\]$")
_POSITION = re.compile(r"<input>:(\d+):(\d+): (.*)")

Value = bool | int | str | tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Boolean:
    """`true` or `false`."""


@dataclass(frozen=True, slots=True)
class Number:
    """A signed 64-bit integer."""


@dataclass(frozen=True, slots=True)
class Text:
    """A string of at most `bytes_max` bytes in UTF-8."""

    bytes_max: int


@dataclass(frozen=True, slots=True)
class Texts:
    """A list of at most `items_max` strings."""

    items_max: int
    bytes_max: int
    """The maximum size of each string."""


Kind = Boolean | Number | Text | Texts


@dataclass(frozen=True, slots=True)
class Condition:
    """A compiled expression that is allowed."""

    text: str
    variables: frozenset[str]
    """The variables that it uses."""
    cost: int
    """The maximum number of steps, which depends on the text alone."""
    program: cel.Expression


class Language:
    """A set of typed variables, for which it compiles expressions. Creating one takes about a millisecond."""

    def __init__(self, variables: Mapping[str, Kind]) -> None:
        """Names may contain dots (`data.name`)."""
        self.variables = dict(variables)
        self._sizes = {name: _size(kind) for name, kind in variables.items()}

    def compile(self, text: str) -> Condition:
        """Compile an expression and check that it is allowed. Raises `ExpressionError`."""
        if len(text) > EXPRESSION_CHARACTERS_MAX:
            message = f"the expression has {len(text)} characters; the limit is {EXPRESSION_CHARACTERS_MAX}"
            raise ExpressionError(Reason.TOO_LONG, message)
        if text.count("{") > BRACES_MAX:
            raise ExpressionError(
                Reason.NOT_ALLOWED, f"maps are not allowed, and strings may contain at most {BRACES_MAX} opening braces"
            )
        program = self.program(text)
        try:
            checked = syntax_tree(program)
        except DecodeError:
            # Protobuf allows a hundred nested messages, which is 24 nested loops; the library allows 30.
            raise ExpressionError(Reason.NOT_ALLOWED, "the expression is nested too deeply") from None
        usage = allowed.check(checked, text, self._sizes)
        return Condition(text, usage.variables, usage.cost, program)

    def program(self, text: str) -> cel.Expression:
        """Compile and type-check an expression, without checking whether it is allowed. Raises `ExpressionError`."""
        if not _is_text(text):
            raise ExpressionError(Reason.SYNTAX, "the expression is not valid UTF-8")
        if (invalid_at := first_invalid_character(text)) is not None:
            character = text[invalid_at]
            advice = f"write {character * 2}" if character in "=&|" else "strings must be quoted"
            message = f"Syntax error: unexpected character {character!r}; {advice}"
            raise ExpressionError(Reason.SYNTAX, message, allowed.position_at(text, invalid_at))
        try:
            return self._environment.compile(text)
        except RuntimeError as error:
            # The library raises this for every invalid expression.
            raise _compile_error(str(error), Reason.TYPES if self._parses(text) else Reason.SYNTAX) from None

    def _parses(self, text: str) -> bool:
        try:
            self._environment.compile(text, disable_check=True)
        except RuntimeError:
            return False
        return True

    def reader(self, names: frozenset[str]) -> Reader:
        """A reader for the values of these variables."""
        return Reader(self._environment, {name: self.variables[name] for name in sorted(names)})

    @cached_property
    def _environment(self) -> cel.Env:
        # Imported here, because it takes 4 MB, and a network without rules never needs it.
        with optional_imports("cel_expr_python"):
            from cel_expr_python import cel

        types = {
            Boolean: cel.Type.BOOL,
            Number: cel.Type.INT,
            Text: cel.Type.STRING,
            Texts: cel.Type.List(cel.Type.STRING),
        }
        return cel.NewEnv(variables={name: types[type(kind)] for name, kind in self.variables.items()})


class Reader:
    """Checks the values of some variables and passes them to the library."""

    def __init__(self, environment: cel.Env, kinds: Mapping[str, Kind]) -> None:
        self._environment = environment
        self._checks = tuple((name, _check(kind)) for name, kind in kinds.items())

    def activation(self, values: Mapping[str, Value]) -> cel.Activation | None:
        """The values for the library; None if one is larger than its type allows.

        Variables without a value are left out. An expression that uses one then has no result.
        """
        data: dict[str, bool | int | str | list[str]] = {}
        for name, check in self._checks:
            value = values.get(name)
            if value is None:
                continue
            if not check(value):
                return None
            data[name] = list(value) if isinstance(value, tuple) else value
        return self._environment.Activation(data)


def syntax_tree(program: cel.Expression) -> Checked:
    """The type-checked syntax tree. Raises protobuf's `DecodeError` if it is nested too deeply."""
    return Checked.FromString(AnyMessage.FromString(program.serialize()).value)


def _compile_error(output: str, reason: Reason) -> ExpressionError:
    position = _POSITION.search(output)
    if position is None:
        return ExpressionError(reason, output.splitlines()[0] if output else "invalid CEL expression")
    line, column, message = int(position[1]), int(position[2]), position[3]
    return ExpressionError(reason, _NOISE.sub("", message), Place(line, column))


def _size(kind: Kind) -> allowed.Size:
    match kind:
        case Boolean() | Number():
            return allowed.Size()
        case Text(bytes_max):
            return allowed.Size(bytes_max)
        case Texts(items_max, bytes_max):
            return allowed.Size(bytes_max, items_max)


def _check(kind: Kind) -> Callable[[Value], bool]:
    """A predicate that checks a value's type and size."""
    match kind:
        case Boolean():
            return lambda value: value is True or value is False
        case Number():
            return lambda value: type(value) is int and -INT_MAX - 1 <= value <= INT_MAX
        case Text(bytes_max):
            return lambda value: isinstance(value, str) and _is_text(value, bytes_max)
        case Texts(items_max, bytes_max):
            return lambda value: (
                isinstance(value, tuple)
                and len(value) <= items_max
                and all(isinstance(item, str) and _is_text(item, bytes_max) for item in value)
            )


def _is_text(text: str, bytes_max: int | None = None) -> bool:
    """Whether the text can be encoded in UTF-8, with at most `bytes_max` bytes."""
    if text.isascii():
        return bytes_max is None or len(text) <= bytes_max
    try:
        size = len(text.encode())
    except UnicodeEncodeError:
        return False
    return bytes_max is None or size <= bytes_max
