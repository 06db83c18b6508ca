"""A buffer on disk, for the rounds of a model that is too large to keep several copies of in memory.

A spool has no name and is never synced, and its key exists only in memory. It replaces memory, and not any of the files
from which a round resumes.
"""

import errno
import os
import tempfile
import weakref
from bisect import bisect_right, insort
from dataclasses import dataclass
from pathlib import Path
from threading import Lock
from typing import Final

from node.base.extras import optional_imports

with optional_imports("cryptography"):
    from cryptography.exceptions import InvalidTag
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

RECORD_BYTES_MAX: Final = 2 << 20
"""A read decrypts whole records, so longer writes are split."""
_NONCE_BYTES: Final = 12
_TAG_BYTES: Final = 16


@dataclass(frozen=True, slots=True)
class _Record:
    start: int
    size: int
    nonce: bytes
    tag: bytes


class Spool:
    """Implements `Storage` with AES-GCM. It is thread-safe. All methods block, and raise `OSError`."""

    def __init__(self, folder: Path, size: int) -> None:
        self._size = size
        self._cipher = AESGCM(AESGCM.generate_key(256))
        self._file = tempfile.TemporaryFile(dir=folder, buffering=0)  # noqa: SIM115 closed with the spool
        weakref.finalize(self, self._file.close)
        self._lock = Lock()
        self._records: list[_Record] = []
        self._last_read: tuple[_Record, memoryview] | None = None

    def __len__(self) -> int:
        return self._size

    def __setitem__(self, at: slice, content: bytes | memoryview) -> None:
        start, stop, _ = at.indices(self._size)
        assert stop - start == len(content), "the content must fill the slice"
        for offset in range(0, len(content), RECORD_BYTES_MAX):
            self._write(start + offset, memoryview(content)[offset : offset + RECORD_BYTES_MAX])

    def __getitem__(self, at: slice) -> memoryview:
        start, stop, _ = at.indices(self._size)
        parts = []
        while start < stop:
            first, content = self._read(start)
            parts.append(content[start - first : stop - first])
            start += len(parts[-1])
        return parts[0] if len(parts) == 1 else memoryview(b"".join(parts))

    def _write(self, start: int, content: memoryview) -> None:
        nonce = os.urandom(_NONCE_BYTES)
        sealed = memoryview(self._cipher.encrypt(nonce, content, None))
        record = _Record(start, len(content), nonce, bytes(sealed[-_TAG_BYTES:]))
        with self._lock:
            if os.pwrite(self._file.fileno(), sealed[:-_TAG_BYTES], start) != len(content):
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
            # A record that is written again follows its earlier version, and so hides it.
            insort(self._records, record, key=_start_of)

    def _read(self, position: int) -> tuple[int, memoryview]:
        """The start and the content of the record with this byte."""
        with self._lock:
            record = self._records[bisect_right(self._records, position, key=_start_of) - 1]
            assert record.start <= position < record.start + record.size, "this byte was never written"
            if (last := self._last_read) is not None and last[0] is record:
                return record.start, last[1]
            sealed = os.pread(self._file.fileno(), record.size, record.start)
        try:
            content = memoryview(self._cipher.decrypt(record.nonce, sealed + record.tag, None))
        except InvalidTag as error:
            raise OSError(errno.EIO, "a temporary file was damaged on the disk") from error
        self._last_read = (record, content)
        return record.start, content


def _start_of(record: _Record) -> int:
    return record.start
