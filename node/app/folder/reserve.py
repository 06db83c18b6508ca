"""A file that holds disk space back, so that pruning and stopping a permit work on a full disk."""

import asyncio
import os
import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Final

from node.app.folder.settings import Folder
from node.edge.storage import PRIVATE_MODE

BYTES_MIN: Final = 1 << 20
"""Enough for a stop: its journal entry, withdrawal and line in the audit trail."""
BYTES_MAX: Final = 256 << 20
LEDGER_COPIES: Final = 3
"""Pruning writes a snapshot, and compacting copies the database twice."""
_PIECE_BYTES: Final = 64 << 10


def fill_reserve(folder: Folder) -> None:
    """Give the reserve its size, as far as that leaves as much space free. Blocks, and ignores a failing disk."""
    flags = os.O_WRONLY | os.O_CREAT | os.O_NOFOLLOW
    with suppress(OSError), open(os.open(folder.reserve, flags, PRIVATE_MODE), "wb") as file:
        held_bytes = file.seek(0, os.SEEK_END)
        wanted_bytes = _wanted_bytes(folder)
        if held_bytes > wanted_bytes:
            file.truncate(wanted_bytes)
        spare_bytes = (held_bytes + shutil.disk_usage(folder.root).free) // 2
        for _ in range((min(wanted_bytes, spare_bytes) - held_bytes) // _PIECE_BYTES):
            # Zeros would take no space on a file system that compresses.
            file.write(os.urandom(_PIECE_BYTES))


@asynccontextmanager
async def using_reserve(folder: Folder) -> AsyncIterator[None]:
    """If the disk is nearly full, free the reserve for the duration of the block."""
    is_released = await asyncio.to_thread(_release, folder)
    try:
        yield
    finally:
        if is_released:
            await asyncio.to_thread(fill_reserve, folder)


def _release(folder: Folder) -> bool:
    with suppress(OSError):
        if shutil.disk_usage(folder.root).free < _wanted_bytes(folder):
            folder.reserve.unlink()
            return True
    return False


def _wanted_bytes(folder: Folder) -> int:
    # With the write-ahead log, which has the newest blocks.
    ledger_bytes = sum(path.stat().st_size for path in folder.root.glob(f"{folder.ledger.name}*"))
    return min(BYTES_MIN + LEDGER_COPIES * ledger_bytes, BYTES_MAX)
