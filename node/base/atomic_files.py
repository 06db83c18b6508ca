"""Writes a file under a temporary name first, so that an incomplete file never appears under the final name."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO

PRIVATE = 0o600


@contextmanager
def atomic_write(path: Path, *, mode: int = PRIVATE) -> Iterator[BinaryIO]:
    """Write `path` atomically: yield a temporary file that replaces it on exit, or is deleted after an error.

    To survive a power loss, the file must be synced before exit. Its attribute `name` is the temporary path. Raises
    `OSError`.
    """
    # Other users may be able to write to the folder. They cannot guess the name, and an existing file is never opened.
    # Exclusive creation follows no symbolic link either.
    draft = path.with_name(f".{path.name}.{os.urandom(6).hex()}")
    opened = open(draft, "xb", opener=lambda name, flags: os.open(name, flags, mode))  # noqa: SIM115
    try:
        with opened as file:
            yield file
        draft.replace(path)
    finally:
        draft.unlink(missing_ok=True)
