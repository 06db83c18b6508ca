"""Stores encrypted chunks in a local folder, or at any URL that fsspec supports, such as `s3://bucket/prefix`.

Chunks are content-addressed, so writes are idempotent and tampering is detected on read. The storage sees only
ciphertext and the number and sizes of chunks.
"""

import os
import re
import secrets
from collections.abc import Container, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any

import fsspec

from node.base.machine import sync_file
from node.base.types import Digest
from node.edge.vault.chunks import is_chunk
from node.edge.vault.errors import VaultError

SYNCING_MAX = 8
"""Number of concurrent fsyncs. A disk syncs several files about as fast as one."""
_CHUNK_NAME = re.compile("[0-9a-fA-F]{64}")


S3 = frozenset({"s3", "s3a"})
S3_CONFIG = {"connect_timeout": 10, "read_timeout": 30, "retries": {"total_max_attempts": 1}}
"""Disables botocore's retries, because s3fs already tries five times within two seconds, including after the errors in
`_is_transient`.
"""
_TRANSIENT_STATUSES = frozenset({500, 502, 503, 504})


class ChunkStorage:
    """A storage location for chunks: a folder or URL. Methods raise `OSError`."""

    def __init__(self, url: str) -> None:
        """Raises `VaultError` for an unsupported URL. The folder is created at the first write."""
        is_s3 = url.partition("://")[0] in S3
        try:
            self._fs, root = fsspec.core.url_to_fs(url, **({"config_kwargs": S3_CONFIG} if is_s3 else {}))
        except ImportError as error:
            raise VaultError(f"{url} needs more packages: pip install 'lepton[s3]' ({error})") from error
        except ValueError as error:
            raise VaultError(f"{url} is not a valid storage location: {error}") from error
        self._root = str(root).rstrip("/")
        self._is_local = "file" in _protocols(self._fs)
        # An absolute path, because the daemon, which reads the chunks later, runs in another folder.
        self.url = str(root) if self._is_local else url
        """The URL, or the absolute path of a local folder."""
        if is_s3:
            _enable_s3_retries()

    def put(self, digest: Digest, sealed: bytes | memoryview) -> None:
        """Store a chunk atomically. On a local disk, it may be lost in a power failure until `settle` is called."""
        path = self._path(digest)
        if not self._is_local:
            with self._as_os_error():
                self._fs.pipe_file(path, bytes(sealed))
            return
        _replace(path, sealed)

    def put_if_valid(self, digest: Digest, sealed: bytes | memoryview) -> bool:
        """Store a chunk from another member if it matches the digest. Returns whether it matched."""
        is_valid = is_chunk(digest, sealed)
        if is_valid:
            self.put(digest, sealed)
        return is_valid

    def settle(self, digests: Iterable[Digest]) -> None:
        """Sync these chunks to the disk."""
        if not self._is_local:
            return
        # Sync all at the end. Syncing each chunk as it is written would take much longer.
        paths = [self._path(digest) for digest in digests]
        with ThreadPoolExecutor(SYNCING_MAX, thread_name_prefix="settle") as pool:
            for part in (paths, sorted({os.path.dirname(path) for path in paths}), [self._root]):
                for _ in pool.map(_sync, part):
                    pass

    def get(self, digest: Digest, bytes_max: int) -> bytes:
        """Read a chunk, at most `bytes_max` + 1 bytes. Raises `FileNotFoundError`."""
        with self._as_os_error():
            content: bytes = self._fs.cat_file(self._path(digest), start=0, end=bytes_max + 1)
        return content

    def size(self, digests: Iterable[Digest]) -> int:
        """The total size of these chunks. Raises `FileNotFoundError`."""
        with self._as_os_error():
            return sum(int(self._fs.size(self._path(digest))) for digest in digests)

    def missing(self, digests: Sequence[Digest], bytes_max: int) -> list[int]:
        """Read all these chunks, and return the indices of those that are missing or damaged."""
        indices = []
        for index, digest in enumerate(digests):
            try:
                is_valid = is_chunk(digest, self.get(digest, bytes_max))
            except FileNotFoundError:
                is_valid = False
            if not is_valid:
                indices.append(index)
        return indices

    def delete(self, digest: Digest) -> None:
        """Delete a chunk if it exists."""
        with suppress(FileNotFoundError), self._as_os_error():
            self._fs.rm_file(self._path(digest))

    def sweep(self, digest: Digest) -> None:
        """Delete a chunk, and temporary files of interrupted writes."""
        self.delete(digest)
        if self._is_local:
            path = Path(self._path(digest))
            for draft in path.parent.glob(f"{path.name}.*"):
                draft.unlink(missing_ok=True)

    def delete_all_except(self, wanted: Container[Digest]) -> None:
        """Delete all other chunks, temporary files of interrupted writes, and stray files."""
        for path in self._fs.find(self._root):
            name = str(path).rsplit("/", 1)[-1]
            if not _CHUNK_NAME.fullmatch(name) or Digest(bytes.fromhex(name)) not in wanted:
                self._fs.rm_file(path)

    @contextmanager
    def _as_os_error(self) -> Iterator[None]:
        """Convert any error of the file system to `OSError`."""
        try:
            yield
        except FileNotFoundError:
            raise
        except OSError as error:
            raise OSError(f"{self.url}: {error}") from error
        except Exception as error:
            # Each fsspec backend raises its own library's errors, which have no common base class.
            raise OSError(f"{self.url} returned an unexpected error: {error}") from error

    def _path(self, digest: Digest) -> str:
        name = digest.hex()
        return f"{self._root}/{name[:2]}/{name}"


def _enable_s3_retries() -> None:
    # Imported here, because s3fs is an optional dependency.
    from s3fs.core import set_custom_error_handler  # type: ignore[import-untyped]

    set_custom_error_handler(_is_transient)


def _is_transient(error: Exception) -> bool:
    """Whether to retry: S3 returns these errors when it is busy or the client was slow."""
    response = getattr(error, "response", {})
    status = response.get("ResponseMetadata", {}).get("HTTPStatusCode")
    return status in _TRANSIENT_STATUSES or response.get("Error", {}).get("Code") == "RequestTimeout"


def _replace(path: str, content: bytes | memoryview) -> None:
    """Replace a file atomically, without syncing it."""
    draft = f"{path}.{secrets.token_hex(6)}"
    os.makedirs(os.path.dirname(path), mode=0o700, exist_ok=True)
    try:
        with open(draft, "xb", opener=partial(os.open, mode=0o600)) as file:
            file.write(content)
        os.replace(draft, path)
    except BaseException:
        if os.path.exists(draft):
            os.unlink(draft)
        raise


def _sync(path: str) -> None:
    descriptor = os.open(path, os.O_RDONLY)
    try:
        sync_file(descriptor)
    finally:
        os.close(descriptor)


def _protocols(filesystem: Any) -> tuple[str, ...]:
    named = filesystem.protocol
    return (named,) if isinstance(named, str) else tuple(named)
