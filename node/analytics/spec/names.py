"""Quotes names as R does, and explains a mistyped one."""

import re
import shlex
from collections.abc import Iterable, Sequence
from difflib import get_close_matches

from node.analytics.errors import AnalyticsError
from node.analytics.spec.fields import is_name
from node.base.messages import SENTENCE, Message, fitted

LISTED_MAX = 12
_NAME_CHARACTERS_MAX = 100
_EXCERPT_MARGIN = 50
_SYNTACTIC = re.compile(r"(?:[^\W\d_]|\.(?!\d))[\w.]*")
_RESERVED = re.compile(r"if|else|repeat|while|function|for|in|next|break|TRUE|FALSE|NULL|Inf|NaN|NA")


def quote(column: str) -> str:
    """A column's name as R writes it in a formula."""
    if _SYNTACTIC.fullmatch(column) and not _RESERVED.fullmatch(column):
        return column
    return "`" + column.replace("\\", "\\\\").replace("`", "\\`") + "`"


def pointing_at(message: str, text: str, position: int, length: int) -> str:
    """The message, followed by the part of the text that it is about."""
    first = max(0, position - _EXCERPT_MARGIN)
    excerpt = text[first : position + length + _EXCERPT_MARGIN]
    return fitted(message, message.strip()) + f"\n  {excerpt}\n  {' ' * (position - first)}{'^' * length}"


def unknown_column(name: str, columns: Sequence[str], rest: str = "") -> str:
    """The message for a name in a formula or an expression that is no column. `rest` is the text from there on."""
    if unquoted := [column for column in columns if rest.startswith(column) and len(column) > len(name)]:
        return f"Write this name in backticks: {quote(max(unquoted, key=len))}."
    if numbered := _numbered(name, columns):
        return f"Several columns are named {name}. Choose from: {', '.join(map(quote, numbered[:LISTED_MAX]))}."
    close = closest(name, columns)
    advice = f"Did you mean {quote(close)}?" if close else f"Choose from: {listed(columns)}."
    return f"The study has no column {name}. {advice}"


def unknown(what: str, name: str, known: Iterable[str]) -> AnalyticsError:
    """The error for a column, level or cohort that doesn't exist, with the name that was probably meant."""
    names = list(known)
    name = name[:_NAME_CHARACTERS_MAX]
    if numbered := _numbered(name, names):
        return AnalyticsError(
            Message.of("several columns are named {name!r}: choose from {names}", name=name, names=listed(numbered))
        )
    absent = Message.of("there is no {what} {name!r}", what=Message(what, name=SENTENCE), name=name)
    if match := closest(name, names):
        return AnalyticsError(Message.of("{absent}: did you mean {match!r}?", absent=absent, match=match))
    if names:
        return AnalyticsError(Message.of("{absent}: choose from {names}", absent=absent, names=listed(names)))
    return AnalyticsError(absent)


def _numbered(name: str, columns: Iterable[str]) -> list[str]:
    """The columns that share this name in their file, and so are read as `name (column 4)`. Empty unless several."""
    pattern = re.compile(re.escape(name) + r" \(column [0-9]+\)", re.IGNORECASE)
    numbered = list(filter(pattern.fullmatch, columns))
    return numbered if len(numbered) > 1 else []


def closest(name: str, names: Iterable[str]) -> str | None:
    """The most similar name. One that only adds a suffix, such as a unit, counts as similar."""
    by_folded = {other.casefold(): other for other in names}
    folded = name.casefold()
    longer = sorted((other for other in by_folded if folded and other.startswith(folded)), key=len)
    matches = longer or get_close_matches(folded, by_folded, n=1) or [other for other in by_folded if folded in other]
    return by_folded[matches[0]] if matches else None


def listed(names: Iterable[str]) -> str:
    """The first names, quoted, and the number of others."""
    quoted = [repr(name) for name in names]
    more = len(quoted) - LISTED_MAX
    shown = ", ".join(quoted[:LISTED_MAX])
    return Message.of("{names} and {count} more", names=shown, count=more) if more > 0 else shown


def option(flag: str, column: str, value: str | None = None) -> str:
    """An option about a column, as it is typed in a shell. It is plain text, for examples and other commands."""
    if value is not None:
        value = value if is_name(value) else "VALUE"
        column = f"`{column}`={value}" if "=" in column else f"{column}={value}"
    return f"{flag} {shlex.quote(column)}"
