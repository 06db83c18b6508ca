"""Reads schemas: a list of them, or one with its columns."""

from dataclasses import asdict
from itertools import islice
from typing import Any

from node.base.messages import Message
from node.base.ports import StateReader
from node.base.types import OrgId
from node.edge.rpc import LISTED_MAX, OperatorRefusal
from node.ledger.contracts import schemas
from node.ledger.contracts.contract import view


def read_schemas(state: StateReader, owner: str | None = None) -> list[dict[str, Any]]:
    """At most `LISTED_MAX` versions of schemas, without columns: the newest first, or an owner's sorted by name."""
    entries = view(state, schemas.NAME)
    if owner is None:
        newest = (schemas.schema(entries, reference) for reference in entries.listed("all", LISTED_MAX))
        versions = [version for version in newest if version is not None]
    else:
        versions = list(islice(schemas.registered(entries, OrgId(owner)), LISTED_MAX))
    return [
        {
            "schema": version.reference,
            "about": version.about,
            "columns": len(version.columns),
            "registered_ms": version.registered_ms,
        }
        for version in versions
    ]


def read_schema(state: StateReader, schema: str) -> dict[str, Any]:
    """A version with its columns; `owner/name` selects the newest one. Raises `OperatorRefusal`."""
    entries = view(state, schemas.NAME)
    version = schemas.newest(entries, schema) if schema.count("/") == 1 else schemas.schema(entries, schema)
    if version is None:
        raise OperatorRefusal(
            Message.of(
                "there is no schema {schema!r}; write owner/name or owner/name/version. To list them: "
                "{lepton schema list}",
                schema=schema,
            )
        )
    return {
        "schema": version.reference,
        "about": version.about,
        "registered_ms": version.registered_ms,
        "columns": [asdict(column) for column in version.columns],
    }
