"""A temporary file that is encrypted with a key that exists only in memory."""

import io
import os
import secrets
import tempfile
from pathlib import Path
from typing import Any, BinaryIO

from blake3 import blake3
from cryptography.hazmat.primitives.ciphers import Cipher, CipherContext, algorithms, modes

_BLOCK_BYTES = 16


class ScratchFile(io.RawIOBase):
    """Written once from start to end, then read at any position. AES-256-CTR.

    The file has no name, so it disappears even if the process is killed.
    """

    def __init__(self, folder: Path) -> None:
        """Raises `OSError`."""
        self._key = secrets.token_bytes(32)
        self._encryptor = self._keystream(0)
        self._hash = blake3()
        self._file: BinaryIO | None = None
        self._file = tempfile.TemporaryFile(dir=folder, buffering=0)  # noqa: SIM115
        self.size_bytes = 0

    @property
    def digest(self) -> str:
        """The hash of the plaintext."""
        return self._hash.hexdigest()

    def writable(self) -> bool:
        return True

    def fileno(self) -> int:
        assert self._file is not None, "the constructor opened it"
        return self._file.fileno()

    def write(self, content: Any, /) -> int:
        """Append. Raises `OSError`."""
        plain = bytes(content)
        self._hash.update(plain)
        rest = memoryview(self._encryptor.update(plain))
        while rest:
            rest = rest[os.write(self.fileno(), rest) :]
        self.size_bytes += len(plain)
        return len(plain)

    def read_at(self, offset: int, count: int) -> bytes:
        """Decrypt up to `count` bytes. Raises `OSError`."""
        return self._keystream(offset).update(os.pread(self.fileno(), count, offset))

    def open(self) -> BinaryIO:
        """A new reader at the first byte."""
        return io.BufferedReader(_Reader(self))

    def close(self) -> None:
        if self._file is not None:
            self._file.close()
        super().close()

    def _keystream(self, offset: int) -> CipherContext:
        block, inside = divmod(offset, _BLOCK_BYTES)
        stream = Cipher(algorithms.AES(self._key), modes.CTR(block.to_bytes(_BLOCK_BYTES, "big"))).encryptor()
        stream.update(bytes(inside))
        return stream


class _Reader(io.RawIOBase):
    def __init__(self, file: ScratchFile) -> None:
        self._file = file
        self._at = 0

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = io.SEEK_SET) -> int:
        self._at = offset + {io.SEEK_SET: 0, io.SEEK_CUR: self._at, io.SEEK_END: self._file.size_bytes}[whence]
        return self._at

    def readinto(self, buffer: Any, /) -> int:
        plain = self._file.read_at(self._at, len(buffer))
        buffer[: len(plain)] = plain
        self._at += len(plain)
        return len(plain)
