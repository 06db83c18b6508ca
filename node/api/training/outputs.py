"""Lists and deletes the files that a job's program wrote on this member."""

import os
import stat
from itertools import islice
from pathlib import Path

from node.api.errors import InvalidArgument
from node.api.session import Question, Session, run_in_thread
from node.api.shapes import OutputFile, Outputs
from node.app.folder.program_files import job_outputs
from node.app.folder.settings import Folder
from node.app.text.units import counted
from node.base.limits import SHORT_ID_DIGITS
from node.base.sandbox.output import printable
from node.base.sandbox.output_folder import Entry, OutputFolder
from node.base.sandbox.quota import ENTRIES_MAX
from node.edge.rpc import DaemonUnreachable


async def list_outputs(session: Session, job: str) -> Outputs:
    """Raises `InvalidArgument`, `OSError`."""
    return await _list(session, await _find(session, job))


async def delete_outputs(session: Session, job: str) -> Outputs:
    """Ask for confirmation, and return what was deleted. Raises `InvalidArgument`, `OSError`."""
    folder = await _find(session, job)
    outputs = await _list(session, folder)
    if outputs["files"] or not outputs["is_complete"]:
        session.confirm(Question(words=f"Delete {counted(len(outputs['files']), 'file')} in {folder.path}?"))
    await run_in_thread(folder.clear)
    return outputs


def require_unused(folder: Path) -> None:
    """Raise `InvalidArgument` unless a program may get this folder: it could read or destroy whatever is there."""
    if folder.exists() and (not folder.is_dir() or any(folder.iterdir())):
        raise InvalidArgument(f"the program gets full access to {folder}, so it must be a new or empty folder")


async def _find(session: Session, job: str) -> OutputFolder:
    member = Folder(session.folder)
    try:
        return job_outputs(member, await session.find("job", job))
    except DaemonUnreachable:
        # A full disk stops the daemon, and deleting outputs may be the remedy.
        names = await run_in_thread(lambda: os.listdir(member.outputs) if member.outputs.is_dir() else [])
        matches = [name for name in names if job and name.startswith(job[:SHORT_ID_DIGITS])]
        if len(matches) != 1:
            raise
        return OutputFolder(member.outputs.absolute() / matches[0])


async def _list(session: Session, folder: OutputFolder) -> Outputs:
    entries = await run_in_thread(lambda: list(islice(folder.entries(), ENTRIES_MAX + 1)))
    files = [_file(entry) for entry in entries if not stat.S_ISDIR(entry.status.st_mode)]
    return {
        "folder": str(folder.path),
        "files": sorted(files, key=lambda file: file["path"]),
        "bytes": sum(file["bytes"] for file in files),
        "quota_bytes": session.settings.learning.outputs_mb << 20,
        "is_complete": len(entries) <= ENTRIES_MAX and all(entry.is_complete for entry in entries),
    }


def _file(entry: Entry) -> OutputFile:
    mode = entry.status.st_mode
    return {
        "path": printable(entry.path),
        "kind": "file" if stat.S_ISREG(mode) else "link" if stat.S_ISLNK(mode) else "other",
        "bytes": entry.status.st_size,
        "modified_ms": entry.status.st_mtime_ns // 1_000_000,
    }
