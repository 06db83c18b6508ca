"""Reads a form's fields, and converts them to the arguments that the operation's row declares."""

from collections.abc import Callable, Sequence
from functools import cache
from pathlib import Path
from typing import Any, Final, NotRequired
from urllib.parse import parse_qsl

from pydantic import ConfigDict, TypeAdapter, ValidationError, with_config
from starlette.requests import Request

from node.api import InvalidArgument
from node.api.http.shapes import document
from node.app.operations.table import OPERATIONS
from node.app.text.words import word
from node.base.messages import Message
from node.web.remedies import FIELD_NAMES

FORM_BYTES_MAX: Final = 1 << 20
ERRORS_MAX: Final = 10
NAME_CHARACTERS_MAX: Final = 100

SEEN: Final = "_seen"
"""The digest of a question that the user has confirmed. Of several, the first is the latest."""
BACK: Final = "_back"
"""The page that follows the action."""
REQUIRED: Final = "_required"
"""Names a group of checkboxes, of which at least one must be ticked."""
KEY: Final = "_key"
"""The submission's idempotency key. `forms.js` adds this field and the next two."""
ORIGIN: Final = "_origin"
"""The page that has the form, to which Cancel and a failure lead."""
ENTRIES: Final = "_entries"
"""Identifies the browser's copy of what the user has entered."""

LIST: Final = "[]"
"""The suffix of a field that adds an item to a list argument."""
LINES: Final = "[lines]"
"""The suffix of a field that has a list argument's items on separate lines."""
UPLOAD: Final = "@"
"""The suffix of a field that has an upload's token."""
PAIR: Final = "[="
"""The field `ARGUMENT[=NAME]` adds the item `NAME=VALUE` to a list argument, unless it is empty."""
EITHER: Final = "_either:"
"""The radio buttons `_either:ITEM` have the name of the list argument that gets the item as their value."""

LABELS: Final = {
    **FIELD_NAMES,
    "at": "Times at which to state the curves, one per line (optional)",
    "bandwidth": "Bandwidth",
    "card": "Card file",
    "code": "Verification code",
    "column": "Column that identifies persons",
    "columns": "Columns",
    "comment": "Comment",
    "conditions": "Conditions",
    "cpu": "Cores",
    "delta": "δ",
    "epsilon": "ε",
    "file": "File",
    "from_height": "From height",
    "gpu": "GPUs",
    "id_columns": "Columns that identify a person",
    "ids": "Their ids",
    "impute": "Number of imputations of missing values",
    "left": "First data set",
    "length": "Duration",
    "memory": "Memory",
    "name": "Name",
    "operation": "Operations",
    "operations": "Operations",
    "org": "Organisation",
    "participants": "Participants",
    "parties": "Other parties",
    "partner": "Organisation",
    "path": "File",
    "purpose": "Purpose",
    "purposes": "Purposes",
    "right": "Second data set",
    "rounds": "Additional training rounds",
    "storage": "Storage",
    "title": "Title",
    "to": "Member",
    "until": "Until",
    "version": "Version",
    "why": "Reason (visible to all members)",
    "without": "Without",
    "words": "Message",
}
"""What errors and questions call a field. Others get their own name, in words."""

Fields = Sequence[tuple[str, str]]


async def form_fields(request: Request) -> list[tuple[str, str]]:
    """The form's non-empty fields."""
    body = bytearray()
    async for chunk in request.stream():
        body += chunk
        if len(body) > FORM_BYTES_MAX:
            raise InvalidArgument(Message.of("the form is larger than {limit:,} bytes", limit=FORM_BYTES_MAX))
    # Browsers end a text area's lines with CR LF. A page that resubmits the field would replace the CR.
    return [(name, value.replace("\r\n", "\n")) for name, value in parse_qsl(body.decode(errors="replace"))]


def arguments_of(fields: Fields, uploaded: Callable[[str], Path]) -> dict[str, Any]:
    """The fields by argument, still as texts. `uploaded` gives a token's file. Raises `InvalidArgument`."""
    arguments: dict[str, Any] = {}
    for name, value in fields:
        if name.startswith(EITHER):
            arguments.setdefault(value, []).append(name.removeprefix(EITHER))
        elif name.endswith(LIST):
            arguments.setdefault(name.removesuffix(LIST), []).append(value)
        elif name.endswith(LINES):
            lines = (line.strip() for line in value.splitlines() if line.strip())
            arguments.setdefault(name.removesuffix(LINES), []).extend(lines)
        elif PAIR in name:
            argument, _, key = name.removesuffix("]").partition(PAIR)
            if value.strip():
                arguments.setdefault(argument, []).append(f"{key}={value.strip()}")
        elif name.endswith(UPLOAD):
            arguments[name.removesuffix(UPLOAD)] = uploaded(value)
        elif name not in (SEEN, BACK, REQUIRED, ORIGIN, ENTRIES):
            arguments[name] = value
    for name, group in fields:
        # A browser omits an empty group, and the argument's default could allow more than the user wants.
        if name == REQUIRED and group not in arguments:
            raise InvalidArgument(
                Message.of(
                    "Nothing was changed. Go back, and tick at least one box under “{group}”.", group=_label(group)
                )
            )
    return arguments


def validated(action: str, arguments: dict[str, Any]) -> dict[str, Any]:
    """Convert the fields' texts to the types in the operation's row. Raises `InvalidArgument`."""
    try:
        return _form_type(action).validate_python(arguments)
    except ValidationError as error:
        # A union reports an error for each of its types.
        kinds = {str(each["loc"][0])[:NAME_CHARACTERS_MAX]: each["type"] for each in error.errors()}
        sentences = [_field_error(name, kind) for name, kind in kinds.items()]
        raise InvalidArgument(Message("\n").join(sentences[:ERRORS_MAX])) from error


def _field_error(name: str, kind: str) -> str:
    if kind == "extra_forbidden":
        return Message.of("The form has no field “{field}”. Reload its page.", field=name)
    label = _label(name)
    if kind == "missing":
        return Message.of("The field “{field}” is empty. Fill it in.", field=label)
    if kind.startswith(("int_", "float_")):
        return Message.of("The field “{field}” needs a number in digits, without a unit.", field=label)
    if kind.startswith(("greater_than", "less_than")):
        return Message.of("The number in the field “{field}” is out of range.", field=label)
    if kind.endswith("too_long"):
        return Message.of("The field “{field}” is too long.", field=label)
    return Message.of("The field “{field}” has an invalid value.", field=label)


def _label(name: str) -> str:
    if name in LABELS:
        return word(LABELS[name])
    return name.replace("_", " ")


@cache
def _form_type(action: str) -> TypeAdapter[dict[str, Any]]:
    form = OPERATIONS[action].form_fields()
    fields = {**form.required, **{name: NotRequired[hint] for name, hint in form.optional.items()}}
    return TypeAdapter(with_config(ConfigDict(extra="forbid"))(document("Form", fields)))
