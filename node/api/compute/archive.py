"""Packs a task's result and output files into a ZIP archive."""

import json
import zipfile
from pathlib import Path
from typing import BinaryIO, Final

from node.operator.compute_shapes import TaskResult

_OUTPUT_FOLDERS: Final = ("files", "combined")
"""The rest of a results folder is internal, and may quote rows."""


def archive_name(task: str) -> str:
    """The default name of a task's archive."""
    return f"task-{task[:12]}.zip"


def write_archive(result: TaskResult, results: Path, file: BinaryIO) -> None:
    """Write `result.json`, and the files of the items and of `combine` in the folder `results`. Raises `OSError`."""
    with zipfile.ZipFile(file, "w", zipfile.ZIP_DEFLATED, compresslevel=1, strict_timestamps=False) as archive:
        archive.writestr("result.json", json.dumps(result, indent=1))
        for name in _OUTPUT_FOLDERS:
            for path in sorted((results / name).rglob("*")):
                if path.is_file() and not path.is_symlink():
                    archive.write(path, path.relative_to(results))
