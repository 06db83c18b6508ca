"""Records the files from which a draft copied its program, to warn when the copy is out of date."""

import json
import os
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from node.base.messages import Message
from node.base.sandbox.bundle import FILES_MAX, SOURCE_BYTES_MAX
from node.base.sandbox.extra_files import digest_of
from node.base.text import unsafe_character

ORIGINS_FILE: Final = ".origins.json"
"""In the program's folder. It is hidden, and so not sent to the participants."""


def write_origins(program: Path, origins: Iterable[Path]) -> Path:
    """Record the files' digests, and return the record's path. Raises `OSError`."""
    digests = {os.path.relpath(path, program.resolve()): digest_of(path) for path in origins}
    (program / ORIGINS_FILE).write_text(json.dumps(digests, indent=2))
    return program / ORIGINS_FILE


def stale_warning(file: Path, recipe: Any) -> str | None:
    """A warning if the job file's program is a draft's copy of files that have changed since."""
    with suppress(OSError, ValueError, TypeError, KeyError, RecursionError):
        # An uploaded job has no file, and must not make this machine read any.
        file.stat()
        program = file.parent / recipe["model"]["file"]
        digests = dict(json.loads(_read_small(program / ORIGINS_FILE)))
        paths = {(program / name).resolve(): digest for name, digest in list(digests.items())[:FILES_MAX]}
        # A draft that was moved or sent elsewhere has no originals.
        changed = [path for path, digest in paths.items() if path.is_file() and digest_of(path) != digest]
        if changed and not unsafe_character(name := os.path.relpath(changed[0])):
            others = f" (and {len(changed) - 1} more)" if changed[1:] else ""
            return Message.of(
                "{name}{others} has changed since {file} was drafted, but the job runs the old copy in {program}/. To "
                "use the change, run `{lepton job new}` again with --force",
                name=name,
                others=others,
                file=file,
                program=program,
            )
    return None


def _read_small(path: Path) -> bytes:
    if not path.is_file() or path.stat().st_size > SOURCE_BYTES_MAX:
        raise ValueError(f"{path} is not a draft's record")
    return path.read_bytes()
