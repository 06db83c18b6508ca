"""Explains why a job file is invalid, using the types and bounds that its fields declare."""

from pydantic import BaseModel, ValidationError
from pydantic.fields import FieldInfo
from pydantic_core import ErrorDetails

from node.app.authoring.files.about_table import AboutTable
from node.app.authoring.files.protection_tables import explain_unknown
from node.base.errors import LISTED_ERRORS_MAX
from node.base.messages import Message

_VALUE_CHARACTERS_MAX = 80
_SHAPES = {
    "recipe": Message.of("be a table"),
    "participants": Message.of("be a list of organisations"),
    "pooled_metrics": Message.of('be a list of names, such as ["dice", "loss"]'),
    "aggregation": Message.of('be a table, such as [aggregation] with secure = "auto"'),
    "about": Message.of('be a table, such as [about] with ethics_reference = "EC-114"'),
    "privacy": Message.of("be a table, such as [privacy] with epsilon = 4"),
    "accept_header": Message.of("be true or false"),
    "keep_until": Message.of("be a date, such as 2035-12-31"),
}


def explain_fields(model: type[BaseModel], error: ValidationError) -> str:
    """The first `LISTED_ERRORS_MAX` errors in one sentence, and the number of others."""
    # An unknown key comes first, because it is often why a required one is missing.
    faults = sorted(error.errors(include_url=False), key=lambda fault: fault["type"] != "extra_forbidden")
    more = len(faults) - LISTED_ERRORS_MAX
    lines = [_explain(model, fault) for fault in faults[:LISTED_ERRORS_MAX]]
    if more > 0:
        lines.append(Message.of("and {count} more", count=more))
    return Message("; ").join(lines)


def _explain(model: type[BaseModel], fault: ErrorDetails) -> str:
    message = fault["msg"].removeprefix("Value error, ")
    if fault["type"] == "value_error" and (cause := str(fault.get("ctx", {}).get("error"))) == message:
        # Pydantic's copy of the text has lost the structure by which a page translates it.
        message = cause
    match fault["loc"], fault["type"]:
        case ("about", str(key)), "extra_forbidden":
            return Message.of(
                "invalid [about]: unknown key `{key}`; its keys are {keys}",
                key=key,
                keys=", ".join(AboutTable.model_fields),
            )
        case (str(table), str(key)), "extra_forbidden":
            return explain_unknown(table, key)
        case (str(table), str(key)), "missing":
            return Message.of("invalid [{table}]: `{key}` is required", table=table, key=key)
        case (str(table), str(key), *_), _:
            return Message.of("invalid [{table}]: {key}: {problem}", table=table, key=key, problem=message)
        case (str(name),), "missing":
            return Message.of("`{name}` is required", name=name)
        case (str(name),), "string_type":
            return Message.of("`{name}` must be a string, not {value}", name=name, value=_shown(fault["input"]))
        case (str(name),), "string_unicode":
            return f"{fault['input']!r} is not UTF-8; fix `{name}`"
        case (str(name),), kind if kind != "value_error" and (expected := _expected(name, model.model_fields[name])):
            return Message.of(
                "`{name}` must {expected}, not {value}", name=name, expected=expected, value=_shown(fault["input"])
            )
        case (str(name),), kind if kind != "value_error":
            return f"`{name}`: {message}"
    return message


def _shown(value: object) -> str:
    text = repr(value)
    return text if len(text) <= _VALUE_CHARACTERS_MAX else f"{text[:_VALUE_CHARACTERS_MAX]}…"


def _expected(name: str, field: FieldInfo) -> str:
    """What a field's value must be; empty if pydantic's message has to say it."""
    kinds = ("ge", "le", "min_length", "max_length")
    limits = {kind: getattr(rule, kind) for rule in field.metadata for kind in kinds if hasattr(rule, kind)}
    if field.annotation in (int, int | None) and limits.keys() == {"ge", "le"}:
        return Message.of("be an integer from {low} to {high}", low=limits["ge"], high=limits["le"])
    if field.annotation is str and limits.keys() == {"min_length", "max_length"}:
        return Message.of(
            "have {low} to {high} printable characters", low=limits["min_length"], high=limits["max_length"]
        )
    return _SHAPES.get(name, "")
