"""Expands the folders and patterns among a task's `files`."""

import glob
from collections.abc import Iterator, Sequence
from itertools import islice
from pathlib import Path

from node.app.folder.settings import Folder
from node.engine.tasks.documents import INPUT_FILES_MAX

_SETTINGS = Folder(Path()).settings.name


def expand(folder: Path, entries: Sequence[str]) -> list[str]:
    """The files that the entries name, relative to `folder`, each once. Raises `ValueError`."""
    names: list[str] = []
    for entry in entries:
        matches = _matches(folder, entry)
        names += matches if matches == [entry] else sorted(set(matches).difference(names))
    return names


def _matches(folder: Path, entry: str) -> list[str]:
    if (folder / entry).is_dir():
        pattern = str(Path(glob.escape(entry), "**"))
    elif glob.escape(entry) != entry and not (folder / entry).exists():
        pattern = entry
    else:
        return [entry]
    matches = list(islice(_files(folder, pattern), INPUT_FILES_MAX + 1))
    if not matches:
        raise ValueError(f"`files` has {entry!r}, which matches no file")
    if len(matches) > INPUT_FILES_MAX:
        raise ValueError(f"`files` has {entry!r}, which matches more than {INPUT_FILES_MAX} files")
    if settings := next((match for match in matches if Path(match).name == _SETTINGS), None):
        raise ValueError(
            f"`files` has {entry!r}, which includes the member's folder {Path(settings).parent}, with its keys: "
            "name a folder or pattern that leaves it out"
        )
    return matches


def _files(folder: Path, pattern: str) -> Iterator[str]:
    """As in a shell, wildcards skip hidden files and folders."""
    for match in glob.iglob(pattern, root_dir=folder, recursive=True):
        if (folder / match).is_file() and "__pycache__" not in Path(match).parts:
            yield str(Path(match))
