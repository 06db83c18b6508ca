"""Relates the types of stored columns to those of schemas."""

import re
from typing import Final

_TYPES: Final = {
    "boolean": "bool",
    "integer": "u?int[0-9]+",
    "number": "double|float|halffloat|decimal.*",
    "text": "(large_)?string(_view)?|dictionary<values=(large_)?string,.*",
    "date": "date[0-9]+.*",
    "time": "timestamp.*",
}
"""The types of schemas, each with a pattern of the Arrow types that the ledger has for it."""


def schema_type(stored_type: str) -> str | None:
    """None if schemas have no such type, as for a nested column."""
    return next((type_ for type_, pattern in _TYPES.items() if re.fullmatch(pattern, stored_type)), None)
