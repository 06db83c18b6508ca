"""Packs a task's result and output files into a ZIP archive."""

import json
import zipfile
from pathlib import Path
from typing import IO, BinaryIO, Final

from node.edge.compute.values import from_json, to_extended_json
from node.edge.rpc.compute_shapes import TaskResult
from node.engine.tasks.items import ITEMS

_OUTPUT_FOLDERS: Final = ("files", "combined")
"""The rest of a results folder is internal, and may quote rows."""


def archive_name(task: str) -> str:
    """The default name of a task's archive."""
    return f"task-{task[:12]}.zip"


def write_archive(result: TaskResult, results: Path, file: BinaryIO, *, with_values: bool) -> None:
    """Write `result.json`, and the files of the items and of `combine` in the folder `results`. Raises `OSError`.

    `with_values` adds the value of each item that succeeded, which may reveal more than the combined value.
    """
    with zipfile.ZipFile(file, "w", zipfile.ZIP_DEFLATED, compresslevel=1, strict_timestamps=False) as archive:
        archive.writestr("result.json", json.dumps(result, indent=1))
        if with_values and (results / ITEMS).exists():
            with archive.open("values.jsonl", "w", force_zip64=True) as values:
                _write_values(results / ITEMS, values)
        for name in _OUTPUT_FOLDERS:
            for path in sorted((results / name).rglob("*")):
                if path.is_file() and not path.is_symlink():
                    archive.write(path, path.relative_to(results))


def _write_values(items: Path, file: IO[bytes]) -> None:
    with items.open("rb") as lines:
        for outcome in map(from_json, lines):
            if outcome["failure"] is None:
                entry = {"item": outcome["item"], "value": outcome["value"]}
                file.write(to_extended_json(entry, is_final=True) + b"\n")
