"""Finds the files of a program that its author probably doesn't mean to publish. Functions block.

Such a file is one that a `.gitignore` excludes, or that looks like a secret. Only the part of a path below the
program's folder is matched, because a project may ignore that folder as a whole.
"""

import re
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Final

from node.base.messages import Message

CODE: Final = "private-file-shared"
SCANNED_BYTES_MAX: Final = 1 << 16
_SECRET_NAME: Final = re.compile(r"(?:.*[_.-])?(?:secrets?|credentials?|passwords?)(?:\.\w+)?", re.IGNORECASE)
_PRIVATE_KEY: Final = re.compile(rb"-----BEGIN [A-Z ]*PRIVATE KEY-----")


def private_file_findings(folder: Path, files: Iterable[Path]) -> list[str]:
    """A finding for each ignored or secret file among these, which other members would receive."""
    folder, findings = folder.resolve(), list[str]()
    for file in files:
        path = file.parent.resolve() / file.name
        reason = "a .gitignore excludes it" if _is_ignored(folder, path) else _why_secret(path)
        if reason:
            findings.append(_finding(folder, path, reason))
    return findings


def secret_findings(folder: Path, files: Iterable[Path]) -> list[str]:
    """Likewise for extra files. Git usually ignores those, because weights are large."""
    return [_finding(folder, file, reason) for file in files if (reason := _why_secret(file))]


def _finding(folder: Path, file: Path, reason: str) -> str:
    name = file.relative_to(folder).as_posix() if file.is_relative_to(folder) else file.name
    return Message.finding(
        "private-file-shared",
        "Other members would receive {file}, but {reason}. If it is private, remove it from the program",
        file=name,
        reason=reason,
    )


def _why_secret(file: Path) -> str:
    if _SECRET_NAME.fullmatch(file.name):
        return "its name suggests that it has secrets"
    with suppress(OSError), file.open("rb") as content:
        if _PRIVATE_KEY.search(content.read(SCANNED_BYTES_MAX)):
            return "it contains a private key"
    return ""


def _is_ignored(folder: Path, file: Path) -> bool:
    """As in gitignore(5): the last matching pattern decides, and nothing in an ignored folder can be included again."""
    if not file.is_relative_to(folder):
        return False
    top = next((parent for parent in (folder, *folder.parents) if (parent / ".git").exists()), folder)
    below = [path for path in (file, *file.parents) if folder in path.parents]
    for path in below:
        is_ignored = False
        for base in reversed([parent for parent in path.parents if parent.is_relative_to(top)]):
            for pattern in _patterns(base):
                if _matches(pattern.removeprefix("!"), path.relative_to(base).parts, is_folder=path != file):
                    is_ignored = not pattern.startswith("!")
        if is_ignored:
            return True
    return False


def _patterns(folder: Path) -> Iterator[str]:
    with suppress(OSError):
        for line in (folder / ".gitignore").read_text("utf-8-sig", "replace").splitlines():
            if line.strip() and not line.startswith("#"):
                yield line.rstrip()


def _matches(pattern: str, parts: Sequence[str], *, is_folder: bool) -> bool:
    if pattern.endswith("/") and not is_folder:
        return False
    pattern = pattern.removesuffix("/")
    if "/" not in pattern:
        return fnmatchcase(parts[-1], pattern)
    return _matches_all(pattern.removeprefix("/").split("/"), parts)


def _matches_all(patterns: Sequence[str], parts: Sequence[str]) -> bool:
    if not patterns or not parts:
        return not patterns and not parts
    if patterns[0] != "**":
        return fnmatchcase(parts[0], patterns[0]) and _matches_all(patterns[1:], parts[1:])
    return len(patterns) == 1 or any(_matches_all(patterns[1:], parts[start:]) for start in range(len(parts)))
