"""Reads schemas: a list of them, or one with its columns."""

from dataclasses import asdict
from itertools import islice
from typing import Any

from node.base.ports import StateReader
from node.base.types import OrgId
from node.ledger.contracts import schemas
from node.ledger.contracts.contract import view
from node.operator import LISTED_MAX, OperatorRefusal


def read_schemas(state: StateReader, owner: str | None = None) -> list[dict[str, Any]]:
    """At most `LISTED_MAX` versions of schemas, without columns: the newest first, or an owner's sorted by name."""
    held = view(state, schemas.NAME)
    if owner is None:
        newest = (schemas.schema(held, reference) for reference in held.listed("all", LISTED_MAX))
        found = [made for made in newest if made is not None]
    else:
        found = list(islice(schemas.registered(held, OrgId(owner)), LISTED_MAX))
    return [
        {
            "schema": made.reference,
            "about": made.about,
            "columns": len(made.columns),
            "registered_ms": made.registered_ms,
        }
        for made in found
    ]


def read_schema(state: StateReader, schema: str) -> dict[str, Any]:
    """A version with its columns; `owner/name` selects the newest one. Raises `OperatorRefusal`."""
    held = view(state, schemas.NAME)
    found = schemas.newest(held, schema) if schema.count("/") == 1 else schemas.schema(held, schema)
    if found is None:
        raise OperatorRefusal(
            f"there is no schema {schema!r}; write owner/name or owner/name/version. To list them: lepton schema list"
        )
    return {
        "schema": found.reference,
        "about": found.about,
        "registered_ms": found.registered_ms,
        "columns": [asdict(column) for column in found.columns],
    }
