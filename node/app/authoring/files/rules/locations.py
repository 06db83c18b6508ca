"""Finds the line and column of an error in a contract's TOML file."""

import re
from dataclasses import dataclass

from node.base.expressions import Place

_RULE = re.compile(r"^[ \t]*\[\[[ \t]*rule[ \t]*\]\]", re.MULTILINE)
_WHEN = re.compile(r"^[ \t]*when[ \t]*=[ \t]*", re.MULTILINE)
_QUOTES_MAX = 5
"""The maximum distance from `when =` to the condition: a triple quote and a line break."""


@dataclass(frozen=True, slots=True)
class FilePosition:
    """A position in a file: 1-based line and column, and the line's text."""

    line: int
    column: int
    text: str


def locate_in_condition(source: str, rule: int, when: str, place: Place | None) -> FilePosition | None:
    """Where `place`, a position in the condition of rule number `rule` (from 1), is in `source`; None if not found.

    If the condition contains escapes, positions cannot be mapped, and the beginning of the condition is returned.
    """
    headers = list(_RULE.finditer(source))
    if rule > len(headers):
        return None
    end = headers[rule].start() if rule < len(headers) else len(source)
    key = _WHEN.search(source, headers[rule - 1].end(), end)
    if key is None:
        return None
    start = source.find(when, key.end(), end) if when else -1
    if not 0 <= start <= key.end() + _QUOTES_MAX or place is None:
        return _position_at_offset(source, key.end())
    before = "".join(when.splitlines(keepends=True)[: place.line - 1])
    return _position_at_offset(source, start + len(before) + place.column - 1)


def position_at(source: str, line: int, column: int) -> FilePosition:
    """The position at this line and column."""
    lines = source.splitlines()
    return FilePosition(line, column, lines[line - 1] if line <= len(lines) else "")


def _position_at_offset(source: str, offset: int) -> FilePosition:
    before = source[: min(offset, len(source))]
    line = before.count("\n") + 1
    return position_at(source, line, len(before) - before.rfind("\n"))
