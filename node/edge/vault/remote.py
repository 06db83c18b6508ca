"""Reads and writes objects at an fsspec URL. Retries transient errors, and removes credentials from all others."""

import math
import os
import random
import re
import socket
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, nullcontext, suppress
from dataclasses import dataclass
from pathlib import Path
from threading import Event, Lock
from typing import Any

from node.base.extras import install_extra, optional_imports
from node.edge.vault.errors import VaultError
from node.edge.vault.locations import redact, scrub

with optional_imports("fsspec"):
    import fsspec


DELAY_S_FIRST = 0.1
DELAY_S_MAX = 5.0
TRANSIENT_STATUSES = frozenset({408, 429, 500, 502, 503, 504})
_VERSION_FIELDS = frozenset(
    {"etag", "versionid", "generation", "lastmodified", "last_modified", "mtime", "modify", "created"}
)
"""The fields in which fsspec's backends report that an object was replaced, in lower case."""
_SECRET_OPTION = re.compile("key|secret|token|password|credential|connection_string", re.IGNORECASE)


class MissingOrDenied(PermissionError):
    """The server refused a read with a response that it also gives for objects that don't exist."""


@dataclass(frozen=True, slots=True)
class RemoteObject:
    """What a listing says about an object. It differs after the object is replaced."""

    size_bytes: int
    version: Mapping[str, Any]


class RemoteStore:
    """The objects under one URL. Connects on first use. Methods are thread-safe and raise `OSError`."""

    def __init__(self, url: str, retry_s: float) -> None:
        """An operation is retried for `retry_s` after its first error. Raises `VaultError` for an unsupported URL."""
        self._url = url
        self._retry_s = retry_s
        self._cancelled = Event()
        self._connection: tuple[Any, str] | None = None
        try:
            backend = fsspec.get_filesystem_class(re.split("::|://", url)[0])
        except ImportError as error:
            advice = install_extra("s3") if url.startswith("s3") else str(error)
            raise VaultError(f"{redact(url)} needs more packages: {advice}") from None
        except ValueError as error:
            raise VaultError(f"{redact(url)} is not a valid storage location: {scrub(str(error), url)}") from None
        # fsspec's synchronous backends, such as FTP and SFTP, have one connection and real folders.
        self._is_session = not backend.async_impl
        self._lock: AbstractContextManager[Any] = Lock() if self._is_session else nullcontext()

    def pinned_url(self) -> str:
        """A URL that names the same server in any environment."""
        return self._url

    def read(self, name: str, bytes_max: int) -> bytes:
        """The start of an object. Raises `FileNotFoundError`, `MissingOrDenied`."""
        return self._call(self._read, name, bytes_max)

    def write(self, name: str, content: bytes) -> None:
        """Create or replace an object."""
        self._call(self._write, name, content)

    def delete(self, name: str) -> None:
        """Delete an object if it exists."""
        with suppress(FileNotFoundError):
            self._call(self._delete, name)

    def objects(self) -> dict[str, RemoteObject]:
        """All objects below the URL by their relative names. The name is empty if the URL is an object itself."""
        return self._call(self._list, "")

    def copy(self, name: str, target: Path) -> None:
        """Download one of the `objects`."""
        self._call(self._copy, name, target)

    def root(self) -> str:
        """The URL's path on its server. In an object store, that starts with the bucket."""
        return self._call(lambda _, path: str(path).rstrip("/"), "")

    def is_folder(self, path: str) -> bool:
        """Whether a path on the server is a folder. Like `root`, it need not be below the URL."""
        return self._call(lambda filesystem, _: self._is_folder(filesystem, path), "")

    def names(self, folder: str) -> list[str]:
        """The names in a folder on the server."""
        paths = self._call(lambda filesystem, _: filesystem.ls(folder, detail=False), "")
        return [path.rstrip("/").rpartition("/")[2] for path in paths]

    def cancel_retries(self) -> None:
        """Make running and later operations fail at their first error."""
        self._cancelled.set()

    def _connect(self) -> tuple[Any, str]:
        """The file system and the root path."""
        filesystem, root = fsspec.core.url_to_fs(self._url, skip_instance_cache=self._is_session)
        return filesystem, root

    def _read(self, filesystem: Any, path: str, bytes_max: int) -> bytes:
        return bytes(filesystem.cat_file(path, start=0, end=bytes_max))

    def _write(self, filesystem: Any, path: str, content: bytes) -> None:
        if self._is_session:
            filesystem.makedirs(path.rpartition("/")[0], exist_ok=True)
        filesystem.pipe_file(path, content)

    def _delete(self, filesystem: Any, path: str) -> None:
        filesystem.rm_file(path)

    def _list(self, filesystem: Any, path: str) -> dict[str, RemoteObject]:
        path = path.rstrip("/")
        filesystem.invalidate_cache()
        info = filesystem.info(path)
        if info["type"] != "directory":
            return {"": _remote_object(info)}
        objects = filesystem.find(path, detail=True)
        # Some tools mark a folder with an empty object.
        names = [name for name in objects if not name.endswith("/")]
        if not names:
            raise FileNotFoundError("the folder is empty")
        return {name.removeprefix(f"{path}/"): _remote_object(objects[name]) for name in names}

    def _copy(self, filesystem: Any, path: str, target: Path) -> None:
        filesystem.get_file(path.rstrip("/"), str(target))

    def _is_folder(self, filesystem: Any, path: str) -> bool:
        # fsspec's `isdir` would also answer no if the connection fails.
        try:
            return bool(filesystem.info(path)["type"] == "directory")
        except FileNotFoundError:
            return False

    def _is_open(self, filesystem: Any) -> bool:
        return True

    def _is_transient(self, error: BaseException) -> bool:
        if isinstance(error, socket.gaierror):
            return error.errno == socket.EAI_AGAIN
        is_network = isinstance(error, ConnectionError | TimeoutError | EOFError)
        return is_network or getattr(error, "status", None) in TRANSIENT_STATUSES

    def _call[T](self, operation: Callable[..., T], name: str, *arguments: Any) -> T:
        """Run an idempotent operation, with exponential backoff and jitter."""
        deadline, delay_s, attempts = math.inf, DELAY_S_FIRST, 0
        while True:
            attempts += 1
            try:
                return self._attempt(operation, name, arguments)
            except Exception as error:
                # Each fsspec backend raises its own library's errors, which have no common base class.
                is_transient = any(map(self._is_transient, causes(error)))
                failure = self._as_os_error(error, is_transient, attempts)
            # The time counts from the first error, because waiting for a stalled request would use it up.
            deadline = min(deadline, time.monotonic() + self._retry_s)
            # Raised outside the handler, so that no traceback includes the original message.
            if not is_transient or time.monotonic() >= deadline:
                raise failure
            if self._cancelled.wait(random.uniform(delay_s / 2, delay_s)):
                raise failure
            delay_s = min(2 * delay_s, DELAY_S_MAX)

    def _attempt[T](self, operation: Callable[..., T], name: str, arguments: tuple[Any, ...]) -> T:
        with self._lock:
            filesystem, root = connection = self._connection or self._connect()
            # After an error, the state of a session is unknown, so the next attempt opens a new one.
            self._connection = None if self._is_session else connection
            result = operation(filesystem, f"{root.rstrip('/')}/{name}", *arguments)
            self._connection = connection if self._is_open(filesystem) else None
            return result

    def _as_os_error(self, error: Exception, is_transient: bool, attempts: int) -> OSError:
        aws = {name: value for name, value in os.environ.items() if name.startswith("AWS_")}
        reason = scrub(str(error) or type(error).__name__, self._url, _secrets({**fsspec.config.conf, **aws}))
        url = redact(self._url)
        if is_transient:
            count = f" (gave up after {attempts} attempts)" if attempts > 1 else ""
            return OSError(f"{url}: {reason}{count}")
        for kind in (FileNotFoundError, MissingOrDenied, PermissionError, OSError):
            if isinstance(error, kind):
                return kind(f"{url}: {reason}")
        return OSError(f"{url} returned an unexpected error: {reason}")


def causes(error: BaseException | None) -> Iterator[BaseException]:
    """The error and its explicit causes."""
    while error is not None:
        yield error
        error = error.__cause__


def _remote_object(info: Mapping[str, Any]) -> RemoteObject:
    version = {field: value for field, value in info.items() if field.lower() in _VERSION_FIELDS}
    return RemoteObject(info.get("size") or 0, version)


def _secrets(options: Mapping[str, Any]) -> Iterator[str]:
    for name, value in options.items():
        if isinstance(value, Mapping):
            yield from _secrets(value)
        elif isinstance(value, str) and _SECRET_OPTION.search(name):
            yield value
