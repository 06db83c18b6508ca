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

from node.base.extras import optional_imports
from node.base.machine import sync_file
from node.base.types import Digest
from node.edge.vault.chunks import is_chunk
from node.edge.vault.ftp import FtpStore
from node.edge.vault.locations import S3_SCHEMES, redact, without_credentials
from node.edge.vault.places import chunk_name, is_url
from node.edge.vault.remote import MissingOrDenied, RemoteStore
from node.edge.vault.s3 import S3Store

with optional_imports("fsspec"):
    from fsspec.implementations.local import LocalFileSystem

SYNCING_MAX = 8
"""Number of concurrent fsyncs. A disk syncs several files about as fast as one."""
RETRY_S = 30.0
"""How long an operation on remote storage is retried after a transient error."""
RETRY_S_BRIEF = 2.0
"""The same for work that is repeated later anyway: serving a peer, and deleting orphaned chunks."""
CONTROLS_MAX = 4
"""How many other chunks are read to find out whether reading is permitted."""
PROBE = "access-check"
_CHUNK_NAME = re.compile("[0-9a-fA-F]{64}")
_LOCAL_SCHEMES = ("file://", "local://")


class ChunkStorage:
    """A storage location for chunks: a folder or URL. Methods raise `OSError`, with no credentials in the message."""

    def __init__(self, url: str, *, brief: bool = False) -> None:
        """Raises `VaultError` for an unsupported URL. Doesn't connect, and creates the folder at the first write."""
        is_local = url.startswith(_LOCAL_SCHEMES) or not is_url(url)
        self._remote = None if is_local else open_remote(url, RETRY_S_BRIEF if brief else RETRY_S)
        # An absolute path, because the daemon, which reads the chunks later, runs in another folder.
        self.url: str = LocalFileSystem._strip_protocol(url) if is_local else without_credentials(url)
        """The URL without credentials, or the absolute path of a local folder."""
        self._last_read: list[Digest] = []
        self._presumed_missing: set[Digest] = set()

    def pinned_url(self) -> str:
        """The URL with its credentials and, for S3, the endpoint that this process would use. Raises `VaultError`."""
        return self.url if self._remote is None else self._remote.pinned_url()

    def check_writable(self) -> None:
        """Write and delete a small object in remote storage."""
        if self._remote is not None:
            self._remote.write(PROBE, b"\0")
            with suppress(PermissionError):
                self._remote.delete(PROBE)

    def put(self, digest: Digest, sealed: bytes | memoryview) -> None:
        """Store a chunk. On a local disk, it may be lost in a power failure until `settle` is called."""
        if self._remote is None:
            _replace(self._path(digest), sealed)
            return
        self._remote.write(chunk_name(digest), bytes(sealed))
        if digest in self._presumed_missing:
            try:
                self._remote.read(chunk_name(digest), 1)
            except MissingOrDenied as error:
                raise PermissionError(f"{error}: {chunk_name(digest)} exists but may not be read") from None

    def put_if_valid(self, digest: Digest, sealed: bytes | memoryview) -> bool:
        """Store a chunk from another member if it matches the digest. Returns whether it matched."""
        is_valid = is_chunk(digest, sealed)
        if is_valid:
            self.put(digest, sealed)
        return is_valid

    def link_from(self, source: ChunkStorage, digests: Iterable[Digest]) -> None:
        """Store and sync those of these chunks that `source` has. Both must be local folders."""
        present = [digest for digest in digests if os.path.exists(source._path(digest))]
        for digest in present:
            os.makedirs(os.path.dirname(self._path(digest)), mode=0o700, exist_ok=True)
            try:
                os.link(source._path(digest), self._path(digest))
            except OSError:
                # The file system has no hard links, or an interrupted call left this chunk.
                self.put(digest, Path(source._path(digest)).read_bytes())
        if present:
            self.settle(present)
            _sync(os.path.dirname(self.url))

    def settle(self, digests: Iterable[Digest]) -> None:
        """Sync these chunks to the disk."""
        if self._remote is not None:
            return
        # Sync all at the end. Syncing each chunk as it is written would take much longer.
        paths = [self._path(digest) for digest in digests]
        with ThreadPoolExecutor(SYNCING_MAX, thread_name_prefix="settle") as pool:
            for part in (paths, sorted({os.path.dirname(path) for path in paths}), [self.url]):
                for _ in pool.map(_sync, part):
                    pass

    def get(self, digest: Digest, bytes_max: int, siblings: Sequence[Digest] = ()) -> bytes:
        """Read a chunk, at most `bytes_max` + 1 bytes. Raises `FileNotFoundError`.

        Some servers deny a read of a missing object, such as S3 without s3:ListBucket. If `siblings`, the chunks of the
        same version, are given, such a chunk counts as missing provided that other objects can be read.
        """
        if self._remote is None:
            with self._named_errors(), open(self._path(digest), "rb") as file:
                return file.read(min(bytes_max, os.fstat(file.fileno()).st_size) + 1)
        try:
            content = self._remote.read(chunk_name(digest), bytes_max + 1)
        except MissingOrDenied as error:
            if not siblings:
                raise
            if not self._may_read(self._remote, siblings):
                raise PermissionError(
                    f"{error}. No other object there can be read either, so check the permissions of the credentials"
                ) from None
            self._presumed_missing.add(digest)
            raise FileNotFoundError(str(error)) from None
        self._last_read = [digest]
        return content

    def describe_missing(self, digest: Digest) -> str:
        """What is known about a chunk for which `get` raised `FileNotFoundError`."""
        doubt = ", or access to just this object is denied" if digest in self._presumed_missing else ""
        return f"is missing from {redact(self.url)}{doubt}"

    def size(self, digests: Iterable[Digest]) -> int:
        """The total size of these chunks in a local folder. Raises `FileNotFoundError`."""
        with self._named_errors():
            return sum(os.path.getsize(self._path(digest)) for digest in digests)

    def missing(self, digests: Sequence[Digest], bytes_max: int) -> list[int]:
        """Read all these chunks, and return the indices of those that are missing or damaged."""
        indices = []
        for index, digest in enumerate(digests):
            try:
                is_valid = is_chunk(digest, self.get(digest, bytes_max, digests))
            except FileNotFoundError:
                is_valid = False
            if not is_valid:
                indices.append(index)
        return indices

    def delete(self, digest: Digest) -> None:
        """Delete a chunk if it exists."""
        if self._remote is not None:
            self._remote.delete(chunk_name(digest))
            return
        with suppress(FileNotFoundError), self._named_errors():
            os.unlink(self._path(digest))

    def sweep(self, digest: Digest) -> None:
        """Delete a chunk, and temporary files of interrupted writes."""
        self.delete(digest)
        if self._remote is None:
            path = Path(self._path(digest))
            for draft in path.parent.glob(f"{path.name}.*"):
                draft.unlink(missing_ok=True)

    def delete_all_except(self, wanted: Container[Digest]) -> None:
        """Delete all other chunks, temporary files of interrupted writes, and stray files in a local folder."""
        for folder, _, names in os.walk(self.url):
            for name in names:
                if not _CHUNK_NAME.fullmatch(name) or Digest(bytes.fromhex(name)) not in wanted:
                    Path(folder, name).unlink(missing_ok=True)

    def cancel_retries(self) -> None:
        """Stop waiting for remote storage, on all threads."""
        if self._remote is not None:
            self._remote.cancel_retries()

    def _may_read(self, remote: RemoteStore, siblings: Sequence[Digest]) -> bool:
        """Whether any object can be read right now. Not cached, because permissions can be revoked at any time."""
        for control in (*self._last_read, *siblings[:: -(-len(siblings) // CONTROLS_MAX)]):
            with suppress(PermissionError, FileNotFoundError):
                remote.read(chunk_name(control), 1)
                return True
        # All chunks may be lost, so try an object that certainly exists.
        probe = f"{PROBE}-{secrets.token_hex(8)}"
        try:
            remote.write(probe, b"\0")
            remote.read(probe, 1)
        except PermissionError:
            return False
        finally:
            with suppress(PermissionError):
                remote.delete(probe)
        return True

    @contextmanager
    def _named_errors(self) -> Iterator[None]:
        try:
            yield
        except FileNotFoundError:
            raise
        except OSError as error:
            raise OSError(f"{self.url}: {error}") from error

    def _path(self, digest: Digest) -> str:
        assert self._remote is None, "only for local folders"
        return os.path.join(self.url, chunk_name(digest))


def open_remote(url: str, retry_s: float) -> RemoteStore:
    """The store for a URL. Raises `VaultError` if it is not supported."""
    if url.startswith(S3_SCHEMES):
        return S3Store(url, retry_s)
    return FtpStore(url, retry_s) if url.startswith("ftp://") else RemoteStore(url, retry_s)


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
