"""The disk space that every download from a peer must leave free, because the ledger is on the same disk."""

import shutil
from pathlib import Path
from typing import Final

FREE_BYTES_MIN: Final = 256 << 20


class NoSpace(OSError):
    """A download would leave less than `FREE_BYTES_MIN`. Unlike a full disk, this doesn't stop the daemon."""


def available_bytes(folder: Path) -> int:
    """How much more may be downloaded into a folder, which need not exist yet. Blocks, and raises `OSError`."""
    while not folder.exists() and folder != folder.parent:
        folder = folder.parent
    return max(shutil.disk_usage(folder).free - FREE_BYTES_MIN, 0)


def require_space(folder: Path, size_bytes: int) -> None:
    """Raise `NoSpace` unless a download of this size fits into the folder. Blocks."""
    available = available_bytes(folder)
    if size_bytes > available:
        raise NoSpace(
            f"the download needs {size_bytes:,} bytes in {folder}, but only {available:,} are available, because "
            f"{FREE_BYTES_MIN >> 20} MiB stay free for the ledger: free some space on that disk"
        )
