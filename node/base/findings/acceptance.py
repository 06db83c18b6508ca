"""Stops an act because of its findings, unless the caller has accepted them.

A detector only reports: it returns a `Message.finding` among its notes. Whatever is about to act passes those notes to
`require_accepted`. So a permit that is already in force goes on, although its reader finds the same.

The acceptances belong to one call. Like the caller's name, they follow it into threads and to the daemon.
"""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from difflib import get_close_matches
from typing import Final

from node.base.errors import ExplainedError
from node.base.findings.catalog import DECLARATIONS
from node.base.findings.declaration import Outcome
from node.base.messages import Message
from node.base.text import is_text

HOW_TO_ACCEPT: Final = "how-to-accept"
"""The code of an error's last line, which a client leaves out if it asks for the acceptances itself."""
ACCEPTED_MAX: Final = 1_000
ACCEPTED_CHARACTERS_MAX: Final = 300
ACCEPTED: ContextVar[frozenset[str]] = ContextVar("accepted", default=frozenset())
"""What the caller has accepted, each as `CODE` or `CODE:COLUMN`."""


class FindingError(ExplainedError):
    """A finding has stopped the call before it acted. `message.findings` and `message.remedies` have the details."""


@contextmanager
def accepting(accept: Iterable[str]) -> Iterator[None]:
    """Accept these findings, too, in this block. Raises `FindingError` for one that cannot be accepted."""
    given = [accept] if isinstance(accept, str) else list(accept)
    for acceptance in given:
        _require_valid(acceptance)
    accepted = ACCEPTED.get().union(given)
    if len(accepted) > ACCEPTED_MAX:
        raise FindingError(f"at most {ACCEPTED_MAX:,} findings can be accepted; a code alone accepts all its columns")
    token = ACCEPTED.set(accepted)
    try:
        yield
    finally:
        ACCEPTED.reset(token)


def require_accepted(notes: Iterable[str]) -> None:
    """Raise `FindingError` if any of these notes stops the act. The error names them all, with their remedies."""
    findings = unaccepted(notes, ACCEPTED.get())
    if findings:
        raise FindingError(stop_message(findings))


def unaccepted(notes: Iterable[str], accepted: Iterable[str]) -> list[Message]:
    """The notes that stop an act, given these acceptances. A note may have text around its finding."""
    allowed = set(accepted)
    stopping = []
    for note in dict.fromkeys(map(Message, notes)):
        if any(_stops(finding, allowed) for finding in note.findings):
            stopping.append(note)
    return stopping


def without_stops(notes: Sequence[str]) -> list[str]:
    """The notes that need no decision."""
    stopping = set(unaccepted(notes, ()))
    return [note for note in notes if note not in stopping]


def stop_message(notes: Iterable[Message]) -> str:
    """The error for the result of `unaccepted`. Its code is that of the first finding."""
    lines: list[str] = []
    findings: list[Message] = []
    for note in notes:
        lines.append(_as_error(note))
        findings += [finding for finding in note.findings if finding.outcome in (Outcome.REFUSES, Outcome.STOPS)]
    if all(finding.outcome is Outcome.STOPS for finding in findings):
        lines.append(how_to_accept(map(acceptance_of, findings)))
    return Message("\n").join(lines)


def how_to_accept(acceptances: Iterable[str]) -> str:
    """The last line of an error, with the remedies that every client offers."""
    options = Message(" ").join(Message.remedy("accept", acceptance) for acceptance in dict.fromkeys(acceptances))
    return Message.note(HOW_TO_ACCEPT, "To go on regardless, add {accept}", accept=options)


def acceptance_of(finding: Message) -> str:
    """The narrowest value of `--accept` for a finding."""
    subject = finding.fields.get(DECLARATIONS[finding.name].subject)
    if subject is None or not _is_storable(f"{finding.name}:{subject}"):
        return finding.name
    return f"{finding.name}:{subject}"


def is_accepted(acceptance: str, accepted: Iterable[str]) -> bool:
    """Whether `accepted` has this `CODE` or `CODE:COLUMN`. A code alone covers all its columns."""
    code = acceptance.partition(":")[0]
    return not {code, acceptance}.isdisjoint(accepted)


def _stops(finding: Message, accepted: set[str]) -> bool:
    if finding.outcome is Outcome.STOPS:
        return not is_accepted(acceptance_of(finding), accepted)
    return finding.outcome is Outcome.REFUSES


def _as_error(text: str) -> str:
    """The text with its warnings turned into errors, which have no label."""
    if not isinstance(text, Message):
        return text
    if text.kind == "label":
        return ""
    kind = "error" if text.kind == "warning" else text.kind
    return Message(*map(_as_error, text.parts), kind=kind, name=text.name)


def _is_storable(acceptance: str) -> bool:
    return is_text(acceptance, ACCEPTED_CHARACTERS_MAX)


def _require_valid(acceptance: str) -> None:
    if not _is_storable(acceptance):
        raise FindingError(f"an acceptance has at most {ACCEPTED_CHARACTERS_MAX} characters, and no control characters")
    code, separator, _ = acceptance.partition(":")
    declaration = DECLARATIONS.get(code)
    if declaration is None:
        acceptable = [name for name, other in DECLARATIONS.items() if other.outcome is Outcome.STOPS]
        advice = "".join(f"; did you mean {name}?" for name in get_close_matches(code, acceptable, n=1))
        raise FindingError(Message.of("there is no finding {code!r} to accept{advice}", code=code, advice=advice))
    if declaration.outcome is not Outcome.STOPS:
        raise FindingError(Message.of("{code} cannot be accepted. {summary}", code=code, summary=declaration.summary))
    if separator and not declaration.subject:
        raise FindingError(Message.of("{code} does not concern one column; accept it by its code alone", code=code))
