"""Checks of texts, names, lists and durations. `what` names the value at the start of a message."""

from collections import Counter
from collections.abc import Iterable, Iterator

from node.base.messages import Message
from node.base.types import is_data_name
from node.ledger.contracts.contract import is_text

DAY_MS = 24 * 3_600_000
SHOWN_CHARACTERS_MAX = 70


def shown(text: str) -> str:
    """A text in quotes, escaped and shortened for a message."""
    return repr(text) if len(text) <= SHOWN_CHARACTERS_MAX else f"{text[:SHOWN_CHARACTERS_MAX]!r}..."


def text_problems(
    what: str, text: str, characters_max: int, *, required: bool = False, lines: bool = False
) -> Iterator[str]:
    """Why a text is not `is_text`, or is empty although `required`."""
    if required and not text:
        yield Message.of("{what} is empty", what=what)
    elif len(text) > characters_max:
        yield Message.of(
            "{what} has {count:,} characters; the limit is {limit:,}", what=what, count=len(text), limit=characters_max
        )
    elif not is_text(text, characters_max, lines=lines):
        character = next(character for character in text if not is_text(character, 1, lines=lines))
        if not lines and character in "\r\n":
            yield Message.of("{what} contains a line break; write it in one line", what=what)
        else:
            yield Message.of(
                "{what} contains the control character U+{code:04X}; remove it", what=what, code=ord(character)
            )


def name_problems(kind: str, name: str) -> Iterator[str]:
    """Why this is not the name of a data set, schema or contract."""
    if not is_data_name(name):
        yield (
            f"{shown(name)} is not a valid {kind} name: "
            "use 1 to 63 of a-z, 0-9, '.', '-' and '_', starting with a letter or digit"
        )


def count_problems(what: str, noun: str, count: int, count_max: int, *, required: bool = False) -> Iterator[str]:
    """Why a list is too long, or is empty although `required`. `noun` is in the plural."""
    if required and not count:
        yield f"{what} has no {noun}; add at least one"
    elif count > count_max:
        yield f"{what} has {count:,} {noun}; the limit is {count_max:,}"


def repetition_problems(what: str, entries: Iterable[str]) -> Iterator[str]:
    """The entries that appear more than once."""
    for entry, count in Counter(entries).items():
        if count > 1:
            yield f"{what} {shown(entry)} appears {count} times; list it only once"


def duration_problems(what: str, time_ms: int, time_ms_max: int) -> Iterator[str]:
    """Why a duration is not positive or is too long."""
    if time_ms <= 0:
        yield Message.of("{what} must be longer than 0 s", what=what)
    elif time_ms > time_ms_max:
        yield Message.of("{what} is longer than the limit of {days} days", what=what, days=time_ms_max // DAY_MS)
