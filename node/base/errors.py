"""The base class of errors that are shown to users, and the wording of validation errors."""

import re
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any

from node.base.messages import SENTENCE, Message

if TYPE_CHECKING:
    # Most importers of this module do not need pydantic, which is slow to import.
    from pydantic import ValidationError

LISTED_ERRORS_MAX = 5
"""Maximum number of validation errors to list; the rest are only counted."""
_TYPES = {
    "bool_type": "a boolean",
    "int_type": "an integer",
    "float_type": "a number",
    "string_type": "a string",
    **dict.fromkeys(("list_type", "tuple_type"), "a list"),
    **dict.fromkeys(("dict_type", "model_type", "model_attributes_type"), "a table"),
}
_TYPE_LABEL = re.compile(r"bool|int|float|str|decimal|constrained-[a-z]+|[a-z-]+\[.*\]")
"""How pydantic names a member of a union in an error's location, unless it is a model."""

_Location = tuple[int | str, ...]
_Fault = Mapping[str, Any]


class ExplainedError(Exception):
    """An error whose message tells the user what is wrong and what to do.

    Commands print only the message and exit with 1. All other exceptions, except `OSError`, are bugs and keep their
    traceback.
    """

    @property
    def message(self) -> Message:
        """The text, with its `code`, `fields` and `remedies`. The default code is the class, as in `query-failed`."""
        text = Message(str(self))
        if text.severity == "error":
            return text
        return Message(text, kind="error", name=code_of(type(self).__name__))


EXPLAINED = (ExplainedError, OSError)
"""Exceptions that commands report in one sentence."""


def code_of(error_type: str) -> str:
    """The code of an error that has no more specific one."""
    return re.sub("(?<=[a-z])(?=[A-Z])", "-", error_type).lower()


def validation_errors(error: "ValidationError") -> list[str]:
    """One line per invalid value, with its location. List indices start at 1."""
    faults = error.errors(include_url=False, include_input=False)
    # pydantic also calls a list too short if its only items are invalid.
    containers = {fault["loc"][:-depth] for fault in faults for depth in range(1, len(fault["loc"]))}
    faults = [fault for fault in faults if fault["type"] != "too_short" or fault["loc"] not in containers]
    return _lines((), 0, faults)


def describe_errors(error: "ValidationError") -> str:
    """The first `LISTED_ERRORS_MAX` errors in one sentence, and the number of others."""
    lines = validation_errors(error)
    more = len(lines) - LISTED_ERRORS_MAX
    return Message("; ").join(lines[:LISTED_ERRORS_MAX]) + (f"; and {more} more" if more > 0 else "")


def _lines(shown: _Location, depth: int, faults: Sequence[_Fault]) -> list[str]:
    """Describe the faults whose locations share their first `depth` steps, of which the user knows `shown`."""
    lines = [_line(shown, _message(fault)) for fault in faults if len(fault["loc"]) == depth]
    children: dict[int | str, list[_Fault]] = {}
    for fault in faults:
        if len(fault["loc"]) > depth:
            children.setdefault(fault["loc"][depth], []).append(fault)
    if not _is_union(children):
        return lines + [line for step, own in children.items() for line in _lines((*shown, step), depth + 1, own)]
    # Every member of a union fails. Only one that has the value's type says what is wrong.
    expected = [_expected_type(own[0]) if len(own[0]["loc"]) == depth + 1 else None for own in children.values()]
    if None in expected:
        return lines + _lines(shown, depth + 1, list(children.values())[expected.index(None)])
    *others, last = dict.fromkeys(map(str, expected))
    return [*lines, _line(shown, f"must be {', '.join(others)} or {last}" if others else f"must be {last}")]


def _is_union(children: Mapping[int | str, Sequence[_Fault]]) -> bool:
    """Whether these steps of locations name the members of a union, and not keys."""
    others = [str(step) for step in children if not _TYPE_LABEL.fullmatch(str(step))]
    has_key = any(own[0]["type"] == "extra_forbidden" and own[0]["loc"][-1] == step for step, own in children.items())
    return len(children) > max(1, len(others)) and all(step[:1].isupper() for step in others) and not has_key


def _line(location: _Location, message: str) -> str:
    path = ".".join(str(step + 1) if isinstance(step, int) else step for step in location)
    return f"{path}: " + message if path else message


def _expected_type(fault: _Fault) -> str | None:
    is_decimal = fault["type"] == "is_instance_of" and fault["ctx"]["class"] == "Decimal"
    return "a number" if is_decimal else _TYPES.get(fault["type"])


def _message(fault: _Fault) -> str:
    context = fault.get("ctx", {})
    key = context.get("discriminator", "").strip("'")
    match fault["type"]:
        case "value_error" if "error" in context:
            return str(context["error"])  # Unlike `msg`, it keeps the structure of a `Message`.
        case "extra_forbidden":
            return Message.of("there is no such key here")
        case "missing":
            return Message.of("required, but missing")
        case "union_tag_not_found":
            return Message.of("`{key}` is required", key=key)
        case "union_tag_invalid":
            return f"`{key}` must be one of {context['expected_tags']}, not {context['tag']!r}"
        case "too_short" | "string_too_short" if context["min_length"] == 1:
            return Message.of("must not be empty")
        case "too_short":
            return Message.of("must have at least {count} items", count=context["min_length"])
        case "too_long":
            return Message.of("must have at most {count} items", count=context["max_length"])
    expected = _expected_type(fault)
    if expected:
        return Message.of("must be {kind}", kind=Message(expected, name=SENTENCE))
    return str(fault["msg"]).removeprefix("Value error, ")
