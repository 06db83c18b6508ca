"""Describes the fields of a pydantic model as a table."""

import inspect
import json
from collections.abc import Iterator, Mapping
from typing import Any

from pydantic import BaseModel
from pydantic.fields import FieldInfo

from tests.tools.manual.docstrings import anchor, attributes, table

TYPES = {"null": "", "object": "table", "array": "list"}
BOUNDS = {"minimum": "≥", "exclusiveMinimum": ">", "maximum": "≤", "exclusiveMaximum": "<"}


def fields_table(model: type[BaseModel], headings: Mapping[str, str]) -> str:
    """`headings` has the heading of each model on the same page, by class name."""
    schema = model.model_json_schema()
    rows = []
    for name, field in model.model_fields.items():
        key = field.alias or name
        kind = " or ".join(dict.fromkeys(filter(None, _types(schema["properties"][key], schema, headings))))
        rows.append((f"`{key}`", kind, _default(field), _meaning(model, name)))
    return table(("field", "type", "default", "meaning"), rows)


def _meaning(model: type[BaseModel], name: str) -> str:
    """The field's description or docstring. A nested table, or a model's `kind`, may rely on the class's."""
    field = model.model_fields[name]
    owner = next(cls for cls in model.__mro__ if name in inspect.get_annotations(cls))
    docstring = next(text for statement, text in attributes(owner) if statement.target.id == name)
    if not (field.description or docstring or name == "kind" or isinstance(field.default, BaseModel)):
        raise LookupError(f"{owner.__name__}.{name} is in the manual, so it needs a docstring or a description")
    return field.description or docstring


def _default(field: FieldInfo) -> str:
    if field.is_required():
        return "required"
    value = field.get_default(call_default_factory=True)
    if isinstance(value, BaseModel) or value in (None, "", (), [], {}):
        return ""
    return f"`{json.dumps(value)}`"


def _types(schema: dict[str, Any], root: dict[str, Any], headings: Mapping[str, str]) -> Iterator[str]:
    """The alternatives that a JSON schema allows."""
    bounds = [f"{sign} {schema[key]:,}".removesuffix(".0") for key, sign in BOUNDS.items() if key in schema]
    if "multipleOf" in schema:
        bounds.append(f"multiple of {schema['multipleOf']}")
    if "$ref" in schema:
        name = schema["$ref"].rpartition("/")[2]
        if name in headings:
            yield f"[{headings[name]}](#{anchor(headings[name])})"
        elif "properties" in root["$defs"][name]:
            raise LookupError(f"{root['title']} contains {name}: add it to tests/tools/manual/files.py")
        else:
            yield from _types(root["$defs"][name], root, headings)
    elif alternatives := schema.get("anyOf") or schema.get("oneOf"):
        for alternative in alternatives:
            yield from _types(alternative, root, headings)
    elif "enum" in schema or "const" in schema:
        yield from (f"`{json.dumps(value)}`" for value in schema.get("enum") or [schema["const"]])
    elif inner := schema.get("items") or schema.get("additionalProperties"):
        kinds = [] if inner is True else list(dict.fromkeys(filter(None, _types(inner, root, headings))))
        limit = schema.get("maxItems") or schema.get("maxProperties")
        contents = f" of {' / '.join(kinds)}" if kinds else ""
        yield TYPES[schema["type"]] + contents + (f" (up to {limit:,})" if limit else "")
    else:
        kind = schema.get("type", "null")
        yield " ".join([TYPES.get(kind, kind), ", ".join(bounds)]).strip()
