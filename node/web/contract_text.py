"""Writes a deployed contract as TOML, from which the editor starts a new version."""

import json
from collections.abc import Mapping
from datetime import UTC, datetime, timedelta
from typing import Any, Final

_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)


def contract_text(version: Mapping[str, Any]) -> str:
    """The file of a deployed version. The ledger has neither its comments nor its test cases."""
    data = [name.partition("/")[2] for name in version["data"]]
    lines = _assignments({"name": version["name"], "data": data})
    if version["dates"]:
        lines += ["", "[dates]"]
    for name, time_ms in version["dates"].items():
        lines.append(f"{name} = {(_EPOCH + timedelta(milliseconds=time_ms)).isoformat()}")
    for rule in version["lines"]:
        lines += ["", "[[rule]]", *_assignments(rule)]
    lines += ["", "[otherwise]", *_assignments(version["otherwise"])]
    return "\n".join(lines) + "\n"


def _assignments(table: Mapping[str, Any]) -> list[str]:
    return [f"{key} = {_toml_value(value)}" for key, value in table.items() if value != ""]


def _toml_value(value: str | list[str]) -> str:
    # A literal string keeps the quotes in a condition readable.
    if isinstance(value, str) and '"' in value and "'" not in value and value.isprintable():
        return f"'{value}'"
    return json.dumps(value, ensure_ascii=False)
