"""Changes one top-level setting in `node.toml`, and keeps the operator's comments and tables."""

import json
import re
import stat
from pathlib import Path

from node.app.folder.settings import Folder, SettingsError, read_settings
from node.base.config_files import parse_toml, read_config_text
from node.edge.storage import write_atomically


def set_setting(root: Path, name: str, value: str) -> None:
    """Add or replace the line `name = "value"`. Raises `SettingsError`, `OSError`."""
    current = getattr(read_settings(root), name)
    if current == value:
        return
    file = Folder(root).settings
    text = read_config_text(file)
    line = f"{name} = {json.dumps(value)}"
    if current is None:
        # Prepend it: in TOML, a key after a table header belongs to that table.
        changed = f"{line}\n{text}"
    else:
        changed = re.sub(rf"^[ \t]*{name}[ \t]*=[^\r\n]*", lambda _: line, text, count=1, flags=re.MULTILINE)
    if parse_toml(changed) != {**parse_toml(text), name: value}:
        raise SettingsError(f"cannot change {name} in {file}: set {line} there yourself")
    write_atomically(file, changed.encode(), mode=stat.S_IMODE(file.stat().st_mode))
