"""Writes a test's settings, including their tables, to a member's `node.toml`."""

import tomllib
from collections.abc import Mapping
from typing import Any

import tomlkit

from node.app.folder.settings import Folder


def update_settings(folder: Folder, entries: Mapping[str, Any]) -> None:
    """Add the entries to `node.toml`, or create it. Each replaces a whole top-level value or table."""
    stored = tomllib.loads(folder.settings.read_text("utf-8")) if folder.settings.exists() else {}
    merged = {name: value for name, value in {**stored, **entries}.items() if value != {}}
    folder.settings.write_text(tomlkit.dumps(_storable(merged)), "utf-8")


def _storable(value: Any) -> Any:
    """TOML has no null, so None leaves a setting at its default."""
    if isinstance(value, Mapping):
        return {name: _storable(part) for name, part in value.items() if part is not None}
    if isinstance(value, list | tuple):
        return [_storable(part) for part in value]
    return value if isinstance(value, str | int | float) else str(value)
