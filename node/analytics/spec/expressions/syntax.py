"""Parses an expression with R's precedence, and prints it as R's `deparse` does."""

import re
from collections.abc import Collection
from dataclasses import dataclass
from functools import lru_cache
from typing import Final, Literal, NoReturn

from node.analytics.errors import AnalyticsError
from node.analytics.spec.names import pointing_at, quote, unknown_column

CHARACTERS_MAX: Final = 500
DEPTH_MAX: Final = 50
CONSTANTS: Final = ("TRUE", "FALSE", "NA", "Inf")
COMPARISONS: Final = ("<", "<=", ">", ">=", "==", "!=")
PREDICTIONS: Final = ("fitted", "predict")
AMONG: Final = "among"

_TOKEN: Final = re.compile(
    r"""\s*(?:(?P<number>(?:[0-9]+\.?[0-9]*|\.[0-9]+)(?:[eE][+-]?[0-9]+)?L?(?![\w.]))"""
    r"""|(?P<name>`(?:[^`\\]|\\.)+`|(?:[^\W\d]|\.(?!\d))[\w.]*)|(?P<text>"[^"\\]*"|'[^'\\]*')"""
    r"""|(?P<sign>%[\w/]*%|[<>=!]=|<-|\*\*|&&|\|\||[\w.]+|\S|$))"""
)
_BINARY: Final = {"|": 1, "&": 2, "+": 5, "-": 5, "*": 6, "/": 6, "%in%": 7, "%%": 7, "%/%": 7, ":": 8, "^": 10}
_BINARY.update(dict.fromkeys(COMPARISONS, 4))
_UNARY: Final = {"!": 3, "-": 9, "+": 9}
_SWITCHES: Final = ("right", "include.lowest", "labels", "na.rm", "intercept", "raw", "center", "scale", "names")
"""T and F are short for TRUE and FALSE only in these arguments. Elsewhere, T may be a tumour's stage."""
_UNSPACED: Final = ("/", "^", ":", "%%", "%/%")
_REMEDIES: Final = {
    "&&": "Write &.",
    "||": "Write |.",
    "=": "To compare, write ==.",
    "<-": "To compare with a negative number, write < -.",
    "in": "Write x %in% c(1, 2).",
    "[": "In place of x[condition], write ifelse(condition, x, NA).",
    "and": "Write &.",
    "or": "Write |.",
    "`": "Close the name with another backtick.",
    **dict.fromkeys("'\"", "Close the quotes. A text cannot contain a backslash."),
}


@dataclass(frozen=True, slots=True)
class Node:
    """A part of an expression. Parentheses are a call without a name."""

    kind: Literal["number", "text", "constant", "column", "operator", "call"]
    name: str
    operands: tuple[Node, ...] = ()
    keywords: tuple[str, ...] = ()
    """The name of each argument of a call, or an empty string."""
    depth: int = 0

    def __str__(self) -> str:
        parts = list(map(str, self.operands))
        match self.kind:
            case "column":
                return quote(self.name)
            case "text":
                return f"'{self.name}'" if '"' in self.name else f'"{self.name}"'
            case "call":
                pairs = zip(self.keywords, parts, strict=True)
                return f"{self.name}({', '.join(f'{key} = {part}' if key else part for key, part in pairs)})"
            case "operator" if len(parts) == 2:
                return (self.name if self.name in _UNSPACED else f" {self.name} ").join(parts)
        return self.name + "".join(parts)

    @property
    def columns(self) -> tuple[str, ...]:
        """The columns that it reads."""
        own = (self.name,) if self.kind == "column" else ()
        return tuple(dict.fromkeys((*own, *(name for operand in self.operands for name in operand.columns))))

    @property
    def reads_rows(self) -> bool:
        """Whether it uses a column or an earlier fit's prediction. Otherwise it is a constant."""
        return bool(self.columns) or self.calls(*PREDICTIONS)

    def calls(self, *names: str) -> bool:
        """Whether it has a call to one of these functions at any depth."""
        return self.is_call(*names) or any(operand.calls(*names) for operand in self.operands)

    def contains(self, part: Node) -> bool:
        """Whether it is `part`, or has it at any depth."""
        return self == part or any(operand.contains(part) for operand in self.operands)

    def is_call(self, *names: str) -> bool:
        return self.kind == "call" and self.name in names


@lru_cache(maxsize=256)
def parse_expression(text: str) -> Node:
    """Raises `AnalyticsError`, with a message that points at the place."""
    parser = Parser(text, 0, None)
    node = parser.expression()
    parser.expect("", "Join values with an operator, and put a name with spaces in backticks.")
    return node


class Parser:
    """Reads from a position in a text, which may be a formula. Given `columns`, it rejects other names."""

    def __init__(self, text: str, start: int, columns: Collection[str] | None) -> None:
        self._text = "".join(character if character.isprintable() else " " for character in text)
        self._columns, self._first, self._nesting = columns, start, 0
        self.end = self._next = start
        """Where the part that was read ends."""
        self._token = ""
        self._take()

    def expression(self, binding: int = 0) -> Node:
        """Read operands for as long as their operators bind more tightly than `binding`."""
        self._nesting += 1
        self._limit(self._nesting)
        if (sign := self._token) in _UNARY:
            self._take()
            left = self._node("operator", sign, [self.expression(_UNARY[sign])])
        else:
            left = self.operand()
        while _BINARY.get(sign := "^" if self._token == "**" else self._token, 0) > binding:
            if sign in COMPARISONS and left.kind == "operator" and left.name in COMPARISONS:
                self._fail("Comparisons cannot be chained. Write a < x & x < b.")
            self._take()
            left = self._node("operator", sign, [left, self.expression(_BINARY[sign] - (sign == "^"))])
        self._nesting -= 1
        return left

    def operand(self) -> Node:
        """Read a constant, a column, a call, or an expression in parentheses."""
        kind, token = self._kind, self._token
        if token == "(":
            self._take()
            inner = self.expression()
            self.expect(")", "Close the parenthesis.")
            return self._node("call", "", [inner], [""])
        if kind == "sign":
            remedy = f"Write this name in backticks: {quote(token)}." if token[:1].isdigit() else ""
            self._fail(f"Expected a value, but found {token or 'the end'}. {_REMEDIES.get(token, remedy)}")
        if kind == "name" and self._text[self._next :].lstrip().startswith("("):
            return self._call()
        if kind == "number":
            node = Node("number", _number_text(float(token.removesuffix("L"))))
        elif kind == "text":
            node = Node("text", token[1:-1])
        elif token in CONSTANTS:
            node = Node("constant", token)
        else:
            node = Node("column", re.sub(r"\\(.)", r"\1", token[1:-1]) if token[0] == "`" else token)
            if self._columns is not None and node.name not in self._columns:
                self._fail(unknown_column(node.name, list(self._columns), self._text[self._start :]))
        self._take()
        return node

    def expect(self, token: str, advice: str) -> None:
        if self._token != token:
            self._fail(f"Unexpected {self._token or 'end'}. {_REMEDIES.get(self._token, advice)}")
        self._take()

    def _call(self) -> Node:
        name, operands, keywords = self._take(), list[Node](), list[str]()
        self._take()
        if name in PREDICTIONS and self._kind != "text" and self._token != "object":
            self._fail(f'Name the fit by the id of its query, in quotes, as in {name}("3f9a61c2").')
        while not operands or self._token == ",":
            if operands:
                self._take()
            is_named = self._kind == "name" and re.match(r"\s*=(?!=)", self._text[self._next :])
            keywords.append(self._take() if is_named else "")
            if is_named:
                self._take()
            is_switch = keywords[-1] in _SWITCHES and self._token in ("T", "F")
            operands.append(Node("constant", self._take()) if is_switch else self.expression())
        self.expect(")", "Close the parenthesis, and separate arguments with commas.")
        return self._node("call", name, operands, keywords)

    def _node(
        self, kind: Literal["operator", "call"], name: str, operands: list[Node], keywords: Collection[str] = ()
    ) -> Node:
        depth = 1 + max(operand.depth for operand in operands)
        self._limit(depth)
        return Node(kind, name, tuple(operands), tuple(keywords), depth)

    def _limit(self, depth: int) -> None:
        if depth > DEPTH_MAX:
            self._fail("The expression is nested too deeply. Split it into several derived columns.")

    def _take(self) -> str:
        taken, self.end = self._token, self._next
        match = _TOKEN.match(self._text, self.end)
        assert match is not None
        self._kind = str(match.lastgroup)
        self._token, self._start, self._next = match[self._kind], match.start(self._kind), match.end()
        if self.end - self._first > CHARACTERS_MAX:
            self._fail(f"The expression has over {CHARACTERS_MAX} characters. Split it into several derived columns.")
        return taken

    def _fail(self, message: str) -> NoReturn:
        raise AnalyticsError(pointing_at(message, self._text, self._start, len(self._token) or 1))


def _number_text(number: float) -> str:
    """R keeps 15 digits, and uses an exponent only if that is shorter."""
    if number == float("inf"):
        return "Inf"
    mantissa, exponent = f"{number:.14e}".split("e")
    mantissa = mantissa.rstrip("0").rstrip(".")
    fixed = f"{number:.{max(0, len(mantissa.replace('.', '')) - 1 - int(exponent))}f}"
    text = min(fixed, f"{mantissa}e{exponent}", key=len)
    return text if float(text) == number else repr(number)
