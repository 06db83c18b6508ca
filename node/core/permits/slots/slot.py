"""Turns a slot's fields into its key in the journal, and back."""

import re
from dataclasses import dataclass, fields
from functools import cache
from string import Formatter
from typing import Any, ClassVar, Final, NewType, Self

from node.base.messages import Message

SlotKey = NewType("SlotKey", str)
"""What the journal stores. Only `Slot.key` makes one."""

_PATTERNS: Final[dict[Any, str]] = {bytes: "(?:[0-9a-f]{16})+", int: "-?[0-9]+", str: ".*"}
"""An id has at least 8 bytes, so that a number is not mistaken for one."""
_CLASSES: Final[dict[str, type[Slot]]] = {}


@dataclass(frozen=True, slots=True)
class Slot:
    """A name under which only one content can be recorded. Its fields are `bytes`, `int` or `str`."""

    KEY: ClassVar[str]
    """A format string, in which bytes are hexadecimal. It is part of the folder's format, so it never changes."""
    DESCRIPTION: ClassVar[str]
    """Likewise a format string, for people. `work` is "job" or "query"."""
    HAS_LEFT: ClassVar[bool]
    """Whether using the slot lets something out. The others only record a fact."""

    def __init_subclass__(cls) -> None:
        # `dataclass(slots=True)` creates each class twice, and the second one replaces the first.
        _CLASSES[cls.KEY] = cls

    @property
    def key(self) -> SlotKey:
        """The slot's name in the journal."""
        return SlotKey(self.KEY.format(**self._values()))

    @classmethod
    def parse(cls, key: str) -> Self | None:
        """The slot with this key; None if it is of another class."""
        match = _pattern(cls.KEY).fullmatch(key)
        if match is None:
            return None
        return cls(*(_parsed(field.type, match[field.name]) for field in fields(cls)))

    def describe(self, work: str) -> str:
        """What has left, or what was recorded."""
        return Message.of(self.DESCRIPTION, work=work, **self._values())

    def _values(self) -> dict[str, str]:
        return {field.name: _formatted(field.type, getattr(self, field.name)) for field in fields(self)}


def parse_slot(key: str) -> Slot | None:
    """The slot of any class with this key; None if only a later release knows it."""
    for slot_class in _CLASSES.values():
        if (slot := slot_class.parse(key)) is not None:
            return slot
    return None


@cache
def _pattern(template: str) -> re.Pattern[str]:
    types = {field.name: field.type for field in fields(_CLASSES[template])}
    pattern = ""
    for text, name, _, _ in Formatter().parse(template):
        pattern += re.escape(text)
        if name:
            pattern += f"(?P<{name}>{_PATTERNS[types[name]]})"
    return re.compile(pattern, re.DOTALL)


def _formatted(type_: Any, value: Any) -> str:
    return str(value.hex() if type_ is bytes else value)


def _parsed(type_: Any, text: str) -> object:
    return bytes.fromhex(text) if type_ is bytes else type_(text)
