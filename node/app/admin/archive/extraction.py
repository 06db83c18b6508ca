"""Checks an archive's records, and writes them into a new folder.

The archive may be hostile. No path leaves the folder, links are created last and only in `data/`, files are private,
and sizes are never declared: the free space is checked before each write.
"""

import os
import shutil
from collections.abc import Iterable, Iterator
from contextlib import ExitStack
from pathlib import Path, PurePosixPath
from typing import BinaryIO, Final, assert_never

from node.app.admin.archive.contents import DEPTH_MAX, is_data_link, is_omitted
from node.app.admin.archive.errors import require_space
from node.app.admin.archive.records import Content, Defect, Directory, File, Link, Record, Removal, Summary
from node.base.machine import sync_file
from node.base.messages import Message
from node.edge.storage import PRIVATE_MODE, FileDamaged
from node.edge.storage.files import FOLDER_MODE

ENTRIES_MAX: Final = 20_000_000
LINKS_MAX: Final = 1_000_000
PATH_BYTES_MAX: Final = 4_096
_MODIFIED_MS_MAX: Final = 1 << 43


def checked(archive: Path, records: Iterable[Record]) -> Iterator[Record]:
    """Pass on the records that are safe to write. Raises `FileDamaged` at any other."""
    entries = 0
    links = 0
    is_in_file = False
    for record in records:
        if isinstance(record, Content):
            fault = None if is_in_file else "content without a file"
        else:
            entries += 1
            links += isinstance(record, Link)
            is_in_file = isinstance(record, File)
            fault = _fault_of(record)
        if entries > ENTRIES_MAX or links > LINKS_MAX:
            fault = "too many files"
        if fault is not None:
            raise FileDamaged(
                Message.of(
                    "{archive} has {fault}, which `{lepton backup elsewhere}` never writes: use another backup",
                    archive=archive,
                    fault=fault,
                )
            )
        yield record


def extract(records: Iterable[Record], root: Path) -> Summary:
    """Write `checked` records into an empty folder, and sync it. Raises `OSError`, and what `records` raises."""
    links: list[Link] = []
    with ExitStack() as open_file:
        for record in records:
            if not isinstance(record, Content):
                open_file.close()
            require_space(root, len(record.data) if isinstance(record, Content) else 0)
            match record:
                case Directory():
                    _make_folder(root / os.fsdecode(record.path))
                case File():
                    file = _create(root / os.fsdecode(record.path), record, open_file)
                case Content():
                    file.write(record.data)
                case Removal():
                    _remove(root / os.fsdecode(record.path))
                case Link():
                    links.append(record)
                case Defect():
                    pass
                case Summary():
                    summary = record
                case _:
                    assert_never(record)
    _create_links(root, links)
    sync_tree(root)
    return summary


def sync_tree(root: Path) -> None:
    """Sync every file and folder. Doing so after all are written is much faster than after each."""
    for parent, _, names in os.walk(root):
        for path in (*(Path(parent, name) for name in names), Path(parent)):
            if path.is_symlink():
                continue
            descriptor = os.open(path, os.O_RDONLY)
            try:
                sync_file(descriptor)
            finally:
                os.close(descriptor)


def _fault_of(record: Directory | File | Removal | Link | Defect | Summary) -> str | None:
    if isinstance(record, Defect | Summary):
        return None
    names = record.path.split(b"/")
    if len(record.path) > PATH_BYTES_MAX or len(names) > DEPTH_MAX:
        return "a path that is too long"
    text = os.fsdecode(record.path)
    if "\0" in text or any(name in (b"", b".", b"..") for name in names):
        return f"the unsafe path {text!a}"
    if is_omitted(PurePosixPath(text)):
        return f"the file {text!a}"
    if isinstance(record, Link):
        is_valid = 0 < len(record.target) <= PATH_BYTES_MAX and b"\0" not in record.target
        if not is_valid or not is_data_link(PurePosixPath(text)):
            return f"the link {text!a}"
    return None


def _make_folder(path: Path) -> None:
    if not path.is_dir():
        _remove(path)
        path.mkdir(mode=FOLDER_MODE)


def _create(path: Path, record: File, stack: ExitStack) -> BinaryIO:
    _remove(path)
    mode = FOLDER_MODE if record.is_executable else PRIVATE_MODE
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode)
    modified_ns = min(max(record.modified_ms, 0), _MODIFIED_MS_MAX) * 1_000_000
    stack.callback(os.utime, path, ns=(modified_ns, modified_ns))
    return stack.enter_context(open(descriptor, "wb"))


def _remove(path: Path) -> None:
    if path.is_dir():
        shutil.rmtree(path)
    elif path.exists():
        path.unlink()


def _create_links(root: Path, links: list[Link]) -> None:
    # Checked before any link exists, so that none can be created through another.
    paths = [root / os.fsdecode(link.path) for link in links]
    for path in paths:
        if not path.parent.is_dir() or path.exists():
            raise FileDamaged(f"the archive has a misplaced link, {str(path.relative_to(root))!a}: use another backup")
    for path, link in zip(paths, links, strict=True):
        path.symlink_to(os.fsdecode(link.target))
