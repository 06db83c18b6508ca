"""Persists the last transaction nonce that this member signed.

It cannot be derived from the ledger, because transactions may still be in other members' mempools. The file is written
per transaction without a sync: killing the process loses nothing, and a power failure only the last seconds.
"""

import os
from pathlib import Path

from node.edge.storage.files import PRIVATE_MODE

_BYTES = 8


class LastNonce:
    """The file with the last nonce. Every method raises `OSError`."""

    def __init__(self, path: Path) -> None:
        self._descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, PRIVATE_MODE)
        content = os.pread(self._descriptor, _BYTES, 0)
        self.value = int.from_bytes(content, "big") if len(content) == _BYTES else 0
        """The nonce that the previous run wrote; 0 if there is none."""

    def keep(self, nonce: int) -> None:
        """Write the last nonce. After the next start, nonces begin above it."""
        os.pwrite(self._descriptor, nonce.to_bytes(_BYTES, "big"), 0)

    def close(self) -> None:
        """Close the file. Later calls of `keep` fail, because another file may get the same descriptor."""
        os.close(self._descriptor)
        self._descriptor = -1
