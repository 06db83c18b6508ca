"""Reads the file that `seen_terms` writes. It is separate, so that `lepton program allow` imports no kind of permit."""

import re
from contextlib import suppress
from pathlib import Path
from typing import Final

from node.app.folder.settings import Folder
from node.core.permits import Kind, Name

_LINE: Final = re.compile(rb"([A-Z]+ [0-9a-f]{64}) ([0-9a-f]{64})\n")


def has_shown_several_programs(folder: Folder, prefix: str) -> bool:
    """Whether this prefix has ever matched two jobs or tasks, or one with two sets of terms. Raises `OSError`."""
    starts = tuple(key_of(Name(kind, prefix)) for kind in (Kind.JOB, Kind.TASK))
    return sum(len(terms) for key, terms in read_seen(folder).items() if key.startswith(starts)) > 1


def terms_path(folder: Folder) -> Path:
    """Each line of this file has a kind, an id and the digest of its terms."""
    return folder.decisions / "terms"


def read_seen(folder: Folder) -> dict[str, set[str]]:
    """The digests of all terms that the ledger has shown, by `key_of`. Raises `OSError`."""
    seen: dict[str, set[str]] = {}
    with suppress(FileNotFoundError):
        for key, terms in _LINE.findall(terms_path(folder).read_bytes()):
            seen.setdefault(key.decode(), set()).add(terms.decode())
    return seen


def key_of(name: Name) -> str:
    """The start of a name's lines."""
    return f"{name.kind.name} {name.subject}"
