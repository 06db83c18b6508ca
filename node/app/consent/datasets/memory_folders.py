"""Private folders in memory, for data sets with many files. Unlike in-memory files, they outlive a killed process.

So a folder's process holds a lock on it, and a folder without one is deleted.
"""

import os
import shutil
import tempfile
from contextlib import suppress
from pathlib import Path
from typing import Final

from node.base.extras import optional_imports
from node.ml.ports import LearnerError

with optional_imports("fcntl"):
    import fcntl

MEMORY_ROOT: Final = Path("/dev/shm")
"""Linux mounts a tmpfs there."""
_PREFIX: Final = "lepton-folder-"


def create_memory_folder(size_bytes: int) -> tuple[Path, int]:
    """Return an empty folder, and the descriptor that locks it. Raises `LearnerError`, `OSError`."""
    if not MEMORY_ROOT.is_dir():
        raise LearnerError(f"cannot decrypt a folder: this system has no {MEMORY_ROOT}. Run the member on Linux")
    remove_abandoned_folders()
    if (free_bytes := shutil.disk_usage(MEMORY_ROOT).free) < size_bytes:
        raise LearnerError(
            f"cannot decrypt the folder in memory: it needs {size_bytes:,} bytes, but {MEMORY_ROOT} has "
            f"{free_bytes:,} free. Enlarge it; in Docker, use --shm-size"
        )
    # It gets its name only once it is locked, or another process could take it for abandoned.
    unnamed = Path(tempfile.mkdtemp(prefix=f".{_PREFIX}", dir=MEMORY_ROOT))
    descriptor = os.open(unnamed, os.O_RDONLY | os.O_DIRECTORY)
    fcntl.flock(descriptor, fcntl.LOCK_EX)
    return unnamed.rename(unnamed.with_name(unnamed.name.removeprefix("."))), descriptor


def remove_abandoned_folders() -> None:
    """Delete this user's folders whose process has ended. Blocking."""
    for folder in MEMORY_ROOT.glob(f"{_PREFIX}*"):
        # The folder may be in use, or another user's.
        with suppress(OSError):
            descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
            try:
                fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
                if os.fstat(descriptor).st_uid == os.getuid():
                    shutil.rmtree(folder)
            finally:
                os.close(descriptor)
