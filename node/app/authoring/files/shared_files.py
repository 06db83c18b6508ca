"""Checks a program's files before they go to other members. Functions block, and raise `FindingError`."""

from pathlib import Path

from node.app.authoring.files.draft_origins import ORIGINS_FILE
from node.base.findings.acceptance import require_accepted
from node.base.private_files import private_file_findings
from node.base.sandbox.bundle import files_in, read_program


def read_shared_program(path: Path) -> str:
    """Like `read_program`, for a program that leaves this machine. Also raises `BundleError`."""
    source = read_program(path)
    # A draft has checked the originals of its files.
    if path.is_dir() and not (path / ORIGINS_FILE).exists():
        require_accepted(private_file_findings(path, [path / name for name in files_in(source)]))
    return source
