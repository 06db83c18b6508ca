"""Finds, measures and deletes the files of jobs and queries in a member's folder. Functions block, and raise `OSError`.

Every such file, or its folder, has a name that begins with a *stem*: the id, or its first 16 digits.
"""

import hashlib
import os
import re
import stat
from collections.abc import Collection, Container, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from node.app.folder.program_files import job_logs, shared_store
from node.app.folder.settings import Folder
from node.base.messages import Message
from node.base.sandbox.output_folder import OutputFolder
from node.base.types import Digest
from node.edge.rpc.purge_shapes import PurgedPath
from node.edge.storage.files import sync_folder
from node.engine.training.starts import STARTS

_STEM: Final = re.compile(r"(?:job-)?([0-9a-f]{64}|[0-9a-f]{16})(?:[.-]|$)")
_MODELS: Final = "models, results and metrics"
_INITIAL_MODEL: Final = "initial model"


@dataclass(frozen=True, slots=True)
class Stored:
    """A file or folder of a job, query or task."""

    path: Path
    stem: str
    content: str
    """What it holds, for people."""


def stored_files(folder: Folder) -> list[Stored]:
    """Those of all jobs and queries. Permits and histories are in other places."""
    places = {
        folder.models: _MODELS,
        folder.models / STARTS: _INITIAL_MODEL,
        folder.inputs: "updates and keys",
        folder.outputs: "outputs",
        job_logs(folder).folder: "log",
        folder.tracking: "metrics for trackers",
        shared_store(folder): "program and shared files",
    }
    return [stored for place, content in places.items() for stored in _named_in(place, content)]


def staged_copies(stored: Collection[Stored], models: Collection[Digest]) -> list[Stored]:
    """The copies of these models that `lepton job continue` has left. They are named by their SHA-256."""
    stems = {model.hex() for model in models}
    return [each for each in stored if each.content == _INITIAL_MODEL and each.stem in stems]


def copied_models(stored: Collection[Stored], stems: Container[str]) -> frozenset[Digest]:
    """The SHA-256 of the model files under these stems that may have `staged_copies`."""
    sizes = {each.path.stat().st_size for each in stored if each.content == _INITIAL_MODEL}
    folders = [each.path for each in stored if each.stem in stems and each.content == _MODELS and each.path.is_dir()]
    digests = set()
    for path in (path for folder in folders for path in folder.iterdir()):
        if path.is_file() and path.stat().st_size in sizes:
            with path.open("rb") as file:
                digests.add(Digest(hashlib.file_digest(file, "sha256").digest()))
    return frozenset(digests)


def measure(folder: Folder, stored: Iterable[Stored]) -> Iterator[PurgedPath]:
    """What they hold now."""
    for each in stored:
        try:
            sizes = _sizes_in(each.path)
        except FileNotFoundError:
            continue
        path = str(each.path.relative_to(folder.root))
        yield {"path": path, "content": each.content, "files": len(sizes), "bytes": sum(sizes)}


def delete(stored: Collection[Stored]) -> None:
    """Delete them durably. An error doesn't keep the other files from being deleted."""
    errors = []
    for each in stored:
        try:
            _delete(each.path)
        except OSError as error:
            errors.append(error)
    for parent in {each.path.parent for each in stored}:
        sync_folder(parent)
    if errors:
        raise errors[0]


def _named_in(place: Path, content: str) -> Iterator[Stored]:
    if not place.is_dir():
        return
    for name in sorted(os.listdir(place)):
        if match := _STEM.match(name):
            yield Stored(place / name, match[1], content)


def _sizes_in(path: Path) -> list[int]:
    _require_no_link(path)
    if not path.is_dir():
        return [path.stat().st_size]
    return [entry.status.st_size for entry in OutputFolder(path).entries() if not stat.S_ISDIR(entry.status.st_mode)]


def _delete(path: Path) -> None:
    _require_no_link(path)
    if path.is_dir():
        # A program controls what is in its folders, so no link in them may be followed.
        OutputFolder(path).remove()
    else:
        path.unlink(missing_ok=True)


def _require_no_link(path: Path) -> None:
    """Deleting only the link would leave the files, and its target may hold others."""
    if path.is_symlink():
        raise OSError(Message.of("{path} is a symbolic link, so delete its target and the link yourself", path=path))
