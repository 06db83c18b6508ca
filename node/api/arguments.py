"""Parsers and checks for names, ids, timestamps, operations and reasons. They raise `InvalidArgument`."""

import datetime
from collections.abc import Iterator
from pathlib import Path

from node.api.errors import InvalidArgument
from node.app.authoring.files.checks.values import text_problems
from node.app.text.timestamps import DAY_MS, END_OF_DAY_MS
from node.base.messages import Message
from node.base.types import Digest, OrgId, is_org_id
from node.ledger.contracts.agreements import Operation
from node.ledger.contracts.contract import WHY_CHARACTERS_MAX


def require_none(problems: Iterator[str]) -> None:
    """Raise the first problem that one of `node.app.authoring.files.checks` finds."""
    if problem := next(problems, None):
        raise InvalidArgument(problem)


def check_reason(why: str, characters_max: int = WHY_CHARACTERS_MAX) -> None:
    """Validate the reason for a refusal, revocation or withdrawal."""
    require_none(text_problems(Message.of("the reason"), why, characters_max))


def parse_org(text: str) -> OrgId:
    """Validate an organisation name."""
    if not is_org_id(text):
        raise InvalidArgument(
            Message.of(
                "{text!r} is not a valid organisation name: use 1 to 63 characters of a-z, 0-9, '-' and '_'", text=text
            )
        )
    return OrgId(text)


def parse_moment(text: str) -> int:
    """Parse an ISO 8601 date or time into Unix milliseconds. The default time zone is UTC."""
    try:
        moment = datetime.datetime.fromisoformat(text)
    except ValueError as error:
        raise InvalidArgument(
            Message.of("{text!r} is not a date or time: write 2027-01-31 or 2027-01-31T12:00:00", text=text)
        ) from error
    aware = moment if moment.tzinfo is not None else moment.replace(tzinfo=datetime.UTC)
    return (aware - datetime.datetime(1970, 1, 1, tzinfo=datetime.UTC)) // datetime.timedelta(milliseconds=1)


def parse_period(since: str, until: str) -> tuple[int, int | None]:
    """Parse an audit's start and its excluded end, either of which may be empty. Equal dates mean that whole day."""
    since_ms = parse_moment(since) if since else 0
    if not until:
        return since_ms, None
    until_ms = parse_moment(until)
    if since and until_ms == since_ms and _is_date(since) and _is_date(until):
        return since_ms, since_ms + DAY_MS
    if until_ms <= max(since_ms, 0):
        raise InvalidArgument(
            Message.of("the period is empty: its end, {until}, is excluded and must be after its start", until=until)
        )
    return since_ms, until_ms


def parse_until(text: str) -> int:
    """Parse the end of an agreement or grant. A date includes that whole day in UTC. `until_text` is the inverse."""
    moment_ms = parse_moment(text)
    return moment_ms + END_OF_DAY_MS if _is_date(text) else moment_ms


def _is_date(text: str) -> bool:
    try:
        datetime.date.fromisoformat(text)
    except ValueError:
        return False
    return True


def parse_digest(text: str, what: str) -> Digest:
    """Parse an id of 64 hexadecimal digits. `what` names its kind in the error message."""
    try:
        digest = bytes.fromhex(text)
    except ValueError:
        digest = b""
    if len(digest) != 32:
        raise InvalidArgument(
            Message.of("{text!r} is not a valid {what} id: give all 64 hexadecimal digits", text=text, what=what)
        )
    return Digest(digest)


def parse_operation(text: str) -> Operation:
    """Parse the name of a data operation, ignoring case."""
    try:
        return Operation[text.upper()]
    except KeyError as error:
        known = ", ".join(operation.name.lower() for operation in Operation)
        raise InvalidArgument(
            Message.of("{text!r} is not an operation; choose one of: {known}", text=text, known=known)
        ) from error


def is_model_file(model: Path | str) -> bool:
    """Whether `model` is a path, and not the name of a job's model."""
    return isinstance(model, Path) or model.endswith(".safetensors")
