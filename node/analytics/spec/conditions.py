"""Parses the conditions of cohorts. They have a closed grammar, and are never evaluated as code.

    condition = column ("==" | "!=" | "<" | "<=" | ">" | ">=") value | column ["not"] "in" "[" value {"," value} "]"
              | column "is" ["not"] "missing" | "!duplicated(" column [", fromLast = TRUE"] ")"

The value after `<`, `<=`, `>` or `>=` may be another numeric column, or a date such as 2024-01-31.
A query of an exact study may also have any logical expression as `I(expression)`.
A column may be in backticks and a value in quotes. They must be if they contain an operator or a quote.
"""

import re
from collections.abc import Iterable
from dataclasses import dataclass

from node.analytics.errors import AnalyticsError
from node.analytics.spec.expressions.syntax import parse_expression
from node.base.messages import Message

CONDITION_CHARACTERS_MAX = 1_000
ORDERINGS = ("<", "<=", ">", ">=")
IS_MISSING = "is missing"
HOLDS = "holds"
"""The operator of an expression, whose text takes the place of the column."""
PRESENCE_TESTS = (IS_MISSING, "is not missing")
FIRST_ROW = "first row"
LAST_ROW = "last row"

_CONDITION = re.compile(
    r"(?:`(?P<quoted>[^`]+)`|(?P<bare>[^`<>=!]+?))"
    r"(?:\s*(?P<operator>[<>=!]=|[<>=])(?P<value>.*)|\s(?P<negated>not\s+)?in\s*\[(?P<values>.*)\])"
)
_PRESENCE = re.compile(r"(?:`(?P<quoted>[^`]+)`|(?P<bare>[^`<>=!]+?))\sis\s+(?P<negated>not\s+)?missing")
_NOT_DUPLICATED = re.compile(
    r"!\s*duplicated\s*\(\s*(?:`(?P<quoted>[^`]+)`|(?P<bare>[\w.]+))\s*"
    r"(?:,\s*fromLast\s*=\s*(?:(?P<last>TRUE|T)|FALSE|F)\s*)?\)"
)
_VALUE = r"""\s*+("[^"]*"|'[^']*'|[^"'<>=!&|,\s][^"'<>=!&|,]*+)\s*+"""
_DATE = re.compile(r"[0-9]{4}-[0-9]{2}-[0-9]{2}")
_NUMBER = re.compile(r"[+-]?([0-9]+\.?[0-9]*|\.[0-9]+)([eE][+-]?[0-9]{1,3})?")


@dataclass(frozen=True, slots=True)
class Condition:
    """A test of one column, or a comparison of two. A row with a missing value fails all but `is missing`."""

    column: str
    operator: str
    """`in`, `not in`, or one of the constants above. Equality is `in` with one value."""
    values: tuple[str, ...]

    @property
    def deduplicates(self) -> bool:
        """Whether it keeps one row of each id. Unlike all other conditions, it then depends on other rows."""
        return self.operator in (FIRST_ROW, LAST_ROW)

    @property
    def other(self) -> str | None:
        """The column that an ordering has in place of a number or a date."""
        if self.operator not in ORDERINGS or as_number(self.values[0]) is not None or _DATE.fullmatch(self.values[0]):
            return None
        return self.values[0].strip("`")

    @property
    def columns(self) -> tuple[str, ...]:
        return (self.column,) if self.other is None else (self.column, self.other)

    @property
    def complete_columns(self) -> tuple[str, ...]:
        """The columns in which the rows that pass have no missing value."""
        return () if self.operator == IS_MISSING else self.columns


def parse_condition(text: str) -> Condition:
    """Raises `AnalyticsError`."""
    if is_expression(text):
        return Condition(text, HOLDS, ())
    if match := _NOT_DUPLICATED.fullmatch(text.strip()):
        return Condition(match["quoted"] or match["bare"], LAST_ROW if match["last"] else FIRST_ROW, ())
    match = _CONDITION.fullmatch(text.strip()) if len(text) <= CONDITION_CHARACTERS_MAX else None
    if match is not None:
        column = match["quoted"] or match["bare"].strip()
        if match["operator"] and re.fullmatch(_VALUE, match["value"]):
            operator = {"=": "in", "==": "in", "!=": "not in"}.get(match["operator"], match["operator"])
            return Condition(column, operator, _values(match["value"]))
        if match["values"] and re.fullmatch(f"{_VALUE}(?:,{_VALUE})*+", match["values"]):
            return Condition(column, "not in" if match["negated"] else "in", _values(match["values"]))
    if len(text) <= CONDITION_CHARACTERS_MAX and (match := _PRESENCE.fullmatch(text.strip())):
        return Condition(match["quoted"] or match["bare"].strip(), PRESENCE_TESTS[bool(match["negated"])], ())
    raise AnalyticsError(
        Message.of(
            "invalid condition {text!r}: write one comparison for each condition, such as age >= 65, sex == "
            "'Female', stage in ['I', 'II'] or `BMI>30` == 1",
            text=text[:100],
        )
    )


def deduplicating(texts: Iterable[str]) -> list[str]:
    """Those of the texts that have the form `!duplicated(id)`."""
    return [text for text in texts if _NOT_DUPLICATED.fullmatch(text.strip())]


def is_expression(text: str) -> bool:
    """Whether a condition has the form `I(expression)`."""
    try:
        return text.startswith("I(") and parse_expression(text).is_call("I")
    except AnalyticsError:
        return False


def as_number(text: str) -> float | None:
    """The value of a finite decimal number; None for any other text."""
    return float(text) if _NUMBER.fullmatch(text) and abs(float(text)) != float("inf") else None


def _values(text: str) -> tuple[str, ...]:
    return tuple(value[1:-1] if value[0] in "\"'" else value.strip() for value in re.findall(_VALUE, text))
