"""The types of the HTTP API's requests and replies, and the structure of the messages in them."""

from functools import cache
from typing import Annotated, Any, NotRequired

from pydantic import ConfigDict, Field, TypeAdapter, with_config

from node.api.http import shapes
from node.api.http.methods import http_method
from node.base.messages import SEVERITIES, Message, plain

_Confirmed = Annotated[str, Field(max_length=64, description="The `digest` of the question that you confirm.")]


@cache
def arguments_of(method: str) -> TypeAdapter[dict[str, Any]]:
    """The type of a request's body."""
    optional = {**http_method(method).optional, "confirmed": _Confirmed}
    fields = {**http_method(method).required, **{name: NotRequired[hint] for name, hint in optional.items()}}
    shape = shapes.document(f"{_title(method)}Arguments", fields)
    return TypeAdapter(with_config(ConfigDict(extra="forbid", strict=True))(shape))


@cache
def reply_of(method: str) -> TypeAdapter[dict[str, Any]]:
    """The type of a successful reply. Serializing it drops unlisted fields."""
    result = str if method == "uploads" else http_method(method).result
    fields = {"result": result, "notices": list[str], "messages": NotRequired[list[shapes.MessageDetails]]}
    return TypeAdapter(shapes.document(f"{_title(method)}Reply", fields))


def meaning_of(message: Message) -> shapes.Meaning:
    """A message's code, fields and remedies."""
    findings = [_finding(part, start) for start, part in message.walk() if part.kind in SEVERITIES]
    return {**_finding(message, 0), "findings": findings}


def _finding(message: Message, offset: int) -> shapes.Finding:
    remedies: list[shapes.Remedy] = []
    for start, part in message.walk(offset):
        if remedy := part.as_remedy():
            remedies.append(
                {"argument": remedy.argument, "value": remedy.value, "start": start, "end": start + len(part)}
            )
    fields = {name: plain(value) for name, value in message.fields.items()}
    return {"code": message.code, "severity": message.severity, "fields": fields, "remedies": remedies}


def _title(method: str) -> str:
    return method.title().replace(".", "").replace("_", "")
