"""Gives each GPU to one item's process at a time, among all daemons and Dask workers of this machine.

A lock is an abstract Unix socket's name. It needs no folder that all users can write, and ends with its process.
"""

import asyncio
import errno
import hashlib
import socket
from collections.abc import Sequence
from typing import Final

from node.base.gpus import Gpu
from node.base.work import WorkError

RETRY_S: Final = 0.1


class LockedGpus:
    """GPUs that no other item gets until `release`."""

    def __init__(self) -> None:
        self.gpus: list[Gpu] = []
        self._locks: list[socket.socket] = []

    def try_lock(self, gpu: Gpu) -> None:
        """Add the GPU unless it is taken. Raises `OSError`."""
        identity = hashlib.sha256(str(gpu.file or gpu.name).encode()).hexdigest()
        lock = socket.socket(socket.AF_UNIX)
        try:
            lock.bind(f"\0lepton-gpu-{identity}")
        except OSError as error:
            lock.close()
            if error.errno != errno.EADDRINUSE:
                raise
        else:
            self.gpus.append(gpu)
            self._locks.append(lock)

    def release(self) -> None:
        """Unlock all of them."""
        self.gpus.clear()
        while self._locks:
            self._locks.pop().close()


async def lock_gpus(candidates: Sequence[Gpu], count: int) -> LockedGpus:
    """Wait until `count` of the candidates are free, and lock them. Raises `WorkError`."""
    if count > len(candidates):
        raise WorkError(f"An item needs {count} of this machine's GPUs, but only {len(candidates)} are visible.")
    locked = LockedGpus()
    while True:
        try:
            for gpu in candidates:
                if len(locked.gpus) < count:
                    locked.try_lock(gpu)
        except OSError as error:
            locked.release()
            raise WorkError(f"Cannot reserve a GPU: {error.strerror}.") from error
        if len(locked.gpus) == count:
            return locked
        # Two items that each kept a part could wait for each other forever.
        locked.release()
        await asyncio.sleep(RETRY_S)
