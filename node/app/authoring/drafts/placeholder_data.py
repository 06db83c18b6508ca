"""The data with which `lepton simulate` and `lepton spawn` draft and run a program that generates its own."""

from pathlib import Path


def write_placeholder_data(parent: Path, command: str) -> Path:
    """Create a data folder in `parent`. It has one file, because an empty folder cannot be approved."""
    folder = parent / "no-data"
    folder.mkdir()
    (folder / "README.txt").write_text(f"lepton {command} was started without --data.\n")
    return folder
