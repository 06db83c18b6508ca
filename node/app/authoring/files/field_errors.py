"""Explains why a job file is invalid, using the types and bounds that its fields declare."""

from pydantic import BaseModel, ValidationError
from pydantic.fields import FieldInfo
from pydantic_core import ErrorDetails

from node.app.authoring.files.about_table import AboutTable
from node.app.authoring.files.protection_tables import explain_unknown
from node.base.errors import LISTED_ERRORS_MAX

_VALUE_CHARACTERS_MAX = 80
_SHAPES = {
    "recipe": "be a table",
    "participants": "be a list of organisations",
    "pooled_metrics": 'be a list of names, such as ["dice", "loss"]',
    "aggregation": 'be a table, such as [aggregation] with secure = "auto"',
    "about": 'be a table, such as [about] with ethics_reference = "EC-114"',
    "privacy": "be a table, such as [privacy] with epsilon = 4",
    "accept_header": "be true or false",
    "keep_until": "be a date, such as 2035-12-31",
}


def explain_fields(model: type[BaseModel], error: ValidationError) -> str:
    """The first `LISTED_ERRORS_MAX` errors in one sentence, and the number of others."""
    # An unknown key comes first, because it is often why a required one is missing.
    faults = sorted(error.errors(include_url=False), key=lambda fault: fault["type"] != "extra_forbidden")
    more = len(faults) - LISTED_ERRORS_MAX
    lines = [_explain(model, fault) for fault in faults[:LISTED_ERRORS_MAX]]
    return "; ".join(lines) + (f"; and {more} more" if more > 0 else "")


def _explain(model: type[BaseModel], fault: ErrorDetails) -> str:
    message = fault["msg"].removeprefix("Value error, ")
    match fault["loc"], fault["type"]:
        case ("about", str(key)), "extra_forbidden":
            return f"invalid [about]: unknown key `{key}`; its keys are {', '.join(AboutTable.model_fields)}"
        case (str(table), str(key)), "extra_forbidden":
            return explain_unknown(table, key)
        case (str(table), str(key)), "missing":
            return f"invalid [{table}]: `{key}` is required"
        case (str(table), str(key), *_), _:
            return f"invalid [{table}]: {key}: {message}"
        case (str(name),), "missing":
            return f"`{name}` is required"
        case (str(name),), "string_type":
            return f"`{name}` must be a string, not {_shown(fault['input'])}"
        case (str(name),), "string_unicode":
            return f"{fault['input']!r} is not UTF-8; fix `{name}`"
        case (str(name),), kind if kind != "value_error" and (expected := _expected(name, model.model_fields[name])):
            return f"`{name}` must {expected}, not {_shown(fault['input'])}"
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
        return "be an integer from {ge} to {le}".format_map(limits)
    if field.annotation is str and limits.keys() == {"min_length", "max_length"}:
        return "have {min_length} to {max_length} printable characters".format_map(limits)
    return _SHAPES.get(name, "")
