"""Reads the program and the extra files that `[recipe.model]` in a job file names."""

import hashlib
import os
from collections.abc import Iterator, Mapping
from itertools import islice
from pathlib import Path
from typing import Any

from node.learning.program.catalog import builtin_programs
from node.learning.spec.recipe import EXTRA_FILES_MAX, SOURCE_CHARACTERS_MAX
from node.programs.bundle import is_bundle, read_program
from node.programs.extra_files import digest_of


def source_fields(source: str) -> dict[str, str]:
    """A recipe's fields for this source. A folder or a large file gets `sha256`, which keeps it off the ledger."""
    if not is_bundle(source) and len(source) <= SOURCE_CHARACTERS_MAX:
        return {"source": source}
    return {"source": source, "sha256": hashlib.sha256(source.encode()).hexdigest()}


def read_model_table(folder: Path, table: Mapping[str, Any]) -> dict[str, Any]:
    """The recipe's `model` for a table with `file`. Raises `BundleError`, `OSError`, `ValueError`."""
    path, files, share = folder / table["file"], table.get("files", []), table.get("share_files", False)
    builtin = builtin_programs().get(table["file"].removesuffix(".py"))
    # A folder of data can have a built-in program's name.
    is_local = path.is_file() or (path.is_dir() and any(path.glob("*.py")))
    source = builtin if builtin is not None and not is_local else read_program(path)
    if not isinstance(share, bool) or (share and not (isinstance(files, list) and files)):
        raise ValueError("`share_files` must be true or false, and true needs a list of `files`")
    if isinstance(files, list):
        names = list(islice((name for entry in files for name in _expand(folder, str(entry))), EXTRA_FILES_MAX + 1))
        if len(names) > EXTRA_FILES_MAX:
            raise ValueError(f"`files` includes more than {EXTRA_FILES_MAX} files")
        files = {name: digest_of(folder / name) for name in names}
    shared = {"shared": {name: (folder / name).stat().st_size for name in files}} if share else {}
    others = {field: value for field, value in table.items() if field not in ("file", "share_files")}
    return {"kind": "program", **others, **shared, "files": files, **source_fields(source)}


def _expand(folder: Path, name: str) -> Iterator[str]:
    """The name itself, or for a folder the names of the files below it that aren't hidden."""
    if not (folder / name).is_dir():
        yield name
        return
    if not (entries := sorted(entry for entry in os.listdir(folder / name) if not entry.startswith("."))):
        raise ValueError(f"the folder {name} is empty")
    for entry in entries:
        yield from _expand(folder, f"{name.rstrip('/')}/{entry}")
