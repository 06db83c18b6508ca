"""The data with which `lepton simulate` and `lepton spawn` draft and run a program that generates its own."""

from pathlib import Path
from typing import Final

_FILE: Final = "started-without-data.txt"


def write_placeholder_data(parent: Path, command: str) -> Path:
    """Create a data folder in `parent`. It has one file, because an empty folder cannot be approved."""
    folder = parent / "no-data"
    folder.mkdir()
    (folder / _FILE).write_text(f"lepton {command} was started without --data.\n")
    return folder


def is_placeholder_data(path: Path) -> bool:
    """Whether this is such a folder, or a copy of one."""
    return (path / _FILE).is_file()
