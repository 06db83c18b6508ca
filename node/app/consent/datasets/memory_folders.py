"""Private folders in memory, for data sets with many files. Unlike in-memory files, they outlive a killed process.

So each folder has a watchdog process, which deletes it when its owner ends. In case both are killed, the owner also
holds a lock on the folder, and a folder without one is deleted.
"""

import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final

from node.base.extras import optional_imports
from node.base.ml.ports import LearnerError

with optional_imports("fcntl"):
    import fcntl

MEMORY_ROOT: Final = Path("/dev/shm")
"""Linux mounts a tmpfs there."""
_PREFIX: Final = "lepton-folder-"
_WATCHDOG: Final = 'trap "" HUP INT TERM; echo; read -r line; command -p rm -rf -- "$1"'
"""`read` returns when the owner's end of the pipe closes. A service manager sends its signal to both processes."""


@contextmanager
def memory_folder(size_bytes: int) -> Iterator[Path]:
    """Yield an empty folder, and delete it afterwards. Raises `LearnerError`, `OSError`."""
    if not MEMORY_ROOT.is_dir():
        raise LearnerError(
            f"cannot decrypt a folder: this system has no {MEMORY_ROOT}. On macOS, jobs cannot read the vault. "
            "Approve with --data and an unencrypted folder, or run the member on Linux"
        )
    remove_abandoned_folders()
    if (free_bytes := shutil.disk_usage(MEMORY_ROOT).free) < size_bytes:
        raise LearnerError(
            f"cannot decrypt the folder in memory: it needs {size_bytes:,} bytes, but {MEMORY_ROOT} has "
            f"{free_bytes:,} free. Enlarge it; in Docker, use --shm-size"
        )
    # It gets its name only once it is locked, or another process could take it for abandoned.
    unnamed = Path(tempfile.mkdtemp(prefix=f".{_PREFIX}", dir=MEMORY_ROOT))
    with ExitStack() as stack:
        descriptor = os.open(unnamed, os.O_RDONLY | os.O_DIRECTORY)
        stack.callback(os.close, descriptor)
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        folder = unnamed.rename(unnamed.with_name(unnamed.name.removeprefix(".")))
        stack.callback(shutil.rmtree, folder, ignore_errors=True)
        watchdog = _start_watchdog(folder)
        # Closing the pipe is not enough, because a fork of this process may have it too.
        stack.callback(watchdog.communicate, b"\n")
        yield folder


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


def _start_watchdog(folder: Path) -> subprocess.Popen[bytes]:
    """Returns once it ignores signals. Its own session protects it if the owner's process group is killed."""
    watchdog = subprocess.Popen(
        ["/bin/sh", "-c", _WATCHDOG, "lepton-watchdog", folder],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        start_new_session=True,
    )
    assert watchdog.stdout is not None, "it is a pipe"
    watchdog.stdout.readline()
    return watchdog
