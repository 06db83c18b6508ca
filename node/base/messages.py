"""Refusals and notes as data: text that also has a code, fields, a severity and remedies.

A `Message` is a `str`, so code that only shows it needs no change. Its fields and remedies are parts of its text, and
so cannot reveal more than the text does. See docs/internals/messages.md.
"""

import re
import shlex
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from functools import cache
from string import Formatter
from typing import Final, Literal, Self

from node.base.findings.catalog import DECLARATIONS
from node.base.findings.declaration import Outcome

Severity = Literal["error", "warning", "note"]
Kind = Severity | Literal["text", "label", "field", "remedy", "option", "command"]
"""What a part of a message is. A `remedy` is an option with a value, and an `option` leaves the value to the reader."""

RECOGNIZED_CHARACTERS_MAX: Final = 600
"""Other members choose the texts that `recognize` gets, so the cost of matching must be bounded."""
SEVERITIES: Final[tuple[Severity, ...]] = ("error", "warning", "note")
_WARNING_LABEL: Final = "WARNING: "
SENTENCE: Final = "sentence"
"""The name of a message without a code. The dashboard translates it by its template, as it does the text of a page."""
ELSEWHERE: Final = " elsewhere"
"""Ends the name of a command that someone else runs, as in `{lepton doctor elsewhere}`. The text omits it."""
_FORMATTER: Final = Formatter()
_ARGUMENTS: Final = {
    "--contrast": "contrasts",
    "--dataset": "data_set",
    "--level": "levels",
    "--no-trim-cohorts": "trim_cohorts",
    "--range": "ranges",
    "--site-argument": "site_arguments",
    "--time-grid": "time_grids",
}
"""The options that have another name in the Python client."""
_FLAGS: Final = {argument: flag for flag, argument in _ARGUMENTS.items() if not flag.startswith("--no-")}


@dataclass(frozen=True, slots=True)
class Remedy:
    """An argument that the reader can change to resolve a message."""

    argument: str
    """Its name in the Python client, such as `drop_incomplete`."""
    value: str | None = None
    """The value to pass, or to add to a list. None for a flag, or if the message suggests no value."""


class Message(str):
    """The text of a refusal or a note, with its `code`, `severity`, `fields` and `remedies`.

    `Message(*parts)` concatenates. `+`, `join` and `str` keep the structure, but an f-string gives plain text.
    """

    parts: tuple[str, ...]
    kind: Kind
    name: str
    """The code, or the name of the field, argument or command."""

    def __new__(cls, *parts: str, kind: Kind = "text", name: str = "") -> Self:
        message = super().__new__(cls, "".join(parts))
        message.parts = parts
        message.kind = kind
        message.name = name
        return message

    # These four are typed as `str`, because lists of notes mix messages with plain text.
    @classmethod
    def of(cls, template: str, /, **fields: object) -> str:
        """Fill in a format string, which must be a literal. It can mark a `{lepton command}` and an `{--option}`."""
        return cls(*_fill(template, fields), name=SENTENCE)

    @classmethod
    def error(cls, code: str, template: str, /, **fields: object) -> str:
        """Why something was refused. The template is as in `of`."""
        return cls(*_fill(template, fields), kind="error", name=code)

    @classmethod
    def finding(cls, code: str, template: str, /, **fields: object) -> str:
        """What Lepton has found. Its code is declared in `node.base.findings`, with the outcome.

        Unless it is a repair or a detail, it is a warning, whose text starts with a label that says so.
        """
        if DECLARATIONS[code].outcome in (Outcome.REPAIRS, Outcome.DETAIL):
            return cls.note(code, template, **fields)
        return cls(cls(_WARNING_LABEL, kind="label"), *_fill(template, fields), kind="warning", name=code)

    @classmethod
    def note(cls, code: str, template: str, /, **fields: object) -> str:
        """Something that the reader should know."""
        return cls(*_fill(template, fields), kind="note", name=code)

    @classmethod
    def remedy(cls, argument: str, value: str) -> Self:
        """A value for an argument, written as a command-line option."""
        flag = _FLAGS.get(argument, f"--{argument.replace('_', '-')}")
        return cls(f"{flag} {shlex.quote(value)}", kind="remedy", name=argument)

    @classmethod
    def option(cls, text: str) -> Self:
        """An option whose value is left to the reader, such as `--by` or `--range age=LOW,HIGH`."""
        flag = text.partition(" ")[0]
        argument = _ARGUMENTS.get(flag, flag.removeprefix("--").replace("-", "_"))
        return cls(text, kind="option", name=argument)

    @classmethod
    def command(cls, name: str) -> Self:
        """A command to run, such as `job watch`, without its arguments. See `ELSEWHERE`."""
        return cls(f"lepton {name.removesuffix(ELSEWHERE)}", kind="command", name=name)

    def __str__(self) -> str:
        # As with Django's SafeString. It makes `str(error)` return the message that the error was raised with.
        return self

    def __add__(self, other: str) -> Message:
        return Message(self, other)

    def __radd__(self, other: str) -> Message:
        return Message(other, self)

    def join(self, texts: Iterable[str], /) -> Message:
        """Like `str.join`, but keep the structure of the texts."""
        parts = [part for text in texts for part in (*self.parts, text)]
        return Message(*parts[len(self.parts) :])

    @property
    def findings(self) -> tuple[Message, ...]:
        """The parts that have their own code, outermost first. One refusal can report on many columns."""
        return tuple(part for _, part in self.walk() if part.kind in SEVERITIES)

    @property
    def code(self) -> str:
        """The cause, such as `column-absent`, which stays the same if the text is reworded. It may be empty."""
        return self._main.name if self.findings else ""

    @property
    def severity(self) -> Severity:
        """`error`, `warning` or `note`."""
        kind = self._main.kind
        return next((severity for severity in SEVERITIES if severity == kind), "note")

    @property
    def outcome(self) -> Outcome | None:
        """What Lepton does about this finding. None if the message is not a declared finding."""
        declaration = DECLARATIONS.get(self.code)
        return None if declaration is None else declaration.outcome

    @property
    def fields(self) -> dict[str, Message]:
        """The values that belong to the code, as the text shows them."""
        parts = self._main.parts if self.findings else ()
        return {part.name: Message(*part.parts) for part in parts if isinstance(part, Message) and part.kind == "field"}

    @property
    def remedies(self) -> tuple[Remedy, ...]:
        """What the message suggests, in the order of its text."""
        remedies = (part.as_remedy() for _, part in self.walk())
        return tuple(dict.fromkeys(filter(None, remedies)))

    @property
    def _main(self) -> Message:
        return next(iter(self.findings), self)

    def as_remedy(self) -> Remedy | None:
        """The remedy that this part is, if any. Raises `ValueError` if its text is not an option with one value."""
        if self.kind == "option":
            return Remedy(self.name)
        if self.kind == "remedy":
            _, value = shlex.split(self)
            return Remedy(self.name, value)
        return None

    def walk(self, start: int = 0) -> Iterator[tuple[int, Message]]:
        """This message and all messages within it, each with its offset in the text."""
        yield start, self
        for part in self.parts:
            if isinstance(part, Message):
                yield from part.walk(start)
            start += len(part)


def render(text: str, show: Callable[[Message], str | None]) -> str:
    """Plain text in which `show` has replaced some parts. It returns None for the others."""
    if not isinstance(text, Message):
        return text
    if (shown := show(text)) is not None:
        return shown
    return "".join(render(part, show) for part in text.parts)


def plain(text: str) -> str:
    """The text without its structure."""
    return str.__str__(text)


def is_warning(text: str) -> bool:
    """Whether a note is a warning. Plain text never is, whatever it says."""
    return Message(text).severity == "warning"


def is_detail(text: str) -> bool:
    """Whether a note is shown only on request."""
    return Message(text).outcome is Outcome.DETAIL


def has_code(text: str, *codes: str) -> bool:
    """Whether a message, or one within it, has one of these codes."""
    return any(finding.name in codes for finding in Message(text).findings)


def as_note(text: str) -> str:
    """A note as a terminal shows it, after the label `note:`. A warning has its own label instead."""
    if is_warning(text):
        return text
    return Message("note: ", text)


def without_label(text: str) -> str:
    """A warning's text for a place that has its own label. It can still be translated, but is no longer a finding."""
    if not isinstance(text, Message):
        return text
    if text.kind == "label":
        return ""
    kind = "text" if text.kind in SEVERITIES else text.kind
    return Message(*map(without_label, text.parts), kind=kind, name=text.name)


def edited(text: str, edit: Callable[[str], str]) -> str:
    """The text `edit(text)`, such as a redacted or shortened one, with the structure that still applies to it."""
    result = edit(text)
    if not isinstance(text, Message):
        return result
    if result == text:
        return text
    if text.as_remedy() is not None:
        return result  # An edited value would be the wrong one.
    parts = [edited(part, edit) for part in text.parts]
    return fitted(Message(*parts, kind=text.kind, name=text.name), result)


def recognize(text: str, templates: Mapping[str, str]) -> str:
    """Give its code to a text whose wording a protocol fixes. `templates` has format strings by code."""
    if len(text) <= RECOGNIZED_CHARACTERS_MAX:
        for code, template in templates.items():
            if match := _pattern(template).fullmatch(text):
                return Message.note(code, template, **match.groupdict())
    return text


def fitted(message: str, text: str) -> str:
    """`text` with the structure of `message`, up to where they differ."""
    if message == text:
        return message
    if not isinstance(message, Message) or message.kind not in ("text", "field", *SEVERITIES):
        return text
    parts = []
    for part in message.parts:
        if not text.startswith(part):
            # The rest is no longer that part, but may begin with its remedies.
            inner = part.parts if isinstance(part, Message) else ()
            text = fitted(Message(*inner), text)
            break
        parts.append(part)
        text = text[len(part) :]
    return Message(*parts, text, kind=message.kind, name=message.name)


def _fill(template: str, fields: Mapping[str, object]) -> Iterator[str]:
    for literal, name, spec, conversion in _FORMATTER.parse(template):
        if literal:
            yield literal
        if name is None:
            continue
        if name.startswith("lepton "):
            yield Message.command(name.removeprefix("lepton "))
        elif name.startswith("--"):
            yield _option(name)
        else:
            yield from _field(name, fields[name], spec, conversion)


def _option(text: str) -> Message:
    """In a template, a value in capitals is a placeholder."""
    option = Message.option(text)
    value = text.partition(" ")[2]
    if value and not value.isupper():
        return Message.remedy(option.name, value)
    return option


def _field(name: str, value: object, spec: str | None, conversion: str | None) -> tuple[str, ...]:
    if conversion == "r" and isinstance(value, str):
        quoted = repr(value)
        return quoted[0], Message(quoted[1:-1], kind="field", name=name), quoted[-1]
    value = _FORMATTER.convert_field(value, conversion)
    text = format(value, spec) if spec else str(value)
    return (Message(text, kind="field", name=name),)


@cache
def _pattern(template: str) -> re.Pattern[str]:
    # The groups are atomic, each with the text that follows it, so matching takes linear time.
    first, *rest = re.split(r"\{(\w+)\}", template)
    pattern = re.escape(first)
    for name, literal in zip(rest[::2], rest[1::2], strict=True):
        pattern += f"(?>(?P<{name}>.+?){re.escape(literal)})" if literal else f"(?P<{name}>.*)"
    return re.compile(pattern)
