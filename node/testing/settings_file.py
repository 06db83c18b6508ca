"""Writes a test's settings, including their tables, to a member's `node.toml`."""

import json
import tomllib
from collections.abc import Mapping
from typing import Any

from node.app.folder.settings import Folder


def update_settings(folder: Folder, entries: Mapping[str, Any]) -> None:
    """Add the entries to `node.toml`, or create it. Each replaces a whole top-level value or table."""
    stored = tomllib.loads(folder.settings.read_text("utf-8")) if folder.settings.exists() else {}
    merged = {**stored, **entries}
    tables = {name: value for name, value in merged.items() if isinstance(value, Mapping)}
    lines = _assignments({name: value for name, value in merged.items() if name not in tables})
    for name, table in tables.items():
        if table:
            lines += [f"[{name}]", *_assignments(table)]
    folder.settings.write_text("\n".join(lines) + "\n", "utf-8")


def _assignments(table: Mapping[str, Any]) -> list[str]:
    """TOML has no null, so None leaves a setting at its default."""
    return [f"{_key(name)} = {_value(value)}" for name, value in table.items() if value is not None]


def _key(name: str) -> str:
    return name if name.isascii() and name.isidentifier() else _value(name)


def _value(value: Any) -> str:
    if isinstance(value, Mapping):
        return "{" + ", ".join(_assignments(value)) + "}"
    if isinstance(value, list | tuple):
        return "[" + ", ".join(map(_value, value)) + "]"
    # JSON's strings, numbers and booleans are also valid TOML.
    return json.dumps(value, ensure_ascii=False, default=str)
