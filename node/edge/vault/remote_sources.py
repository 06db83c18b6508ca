"""Downloads a file or folder from a remote store, for `data add`.

- A folder gets the checks of a local one before any object is read. They run at the store, because the log of a table
  format can lie above the folder.
- The copy is one version of the source. Objects are listed before and after the download, and if any was replaced,
  added or deleted in between, the download starts again.
"""

import shutil
from collections.abc import Mapping
from pathlib import Path, PurePath, PurePosixPath

from node.base.messages import Message
from node.base.parquet_folders import PartsError, folders_of_parts, require_current, versioned_part_notes
from node.edge.vault.backends import RETRY_S, open_remote
from node.edge.vault.errors import SourceRefused
from node.edge.vault.images import IMAGE_SUFFIXES
from node.edge.vault.locations import S3_SCHEMES, redact
from node.edge.vault.remote import RemoteObject, RemoteStore
from node.edge.vault.s3 import S3Source

DOWNLOADS_MAX = 3


class RemoteSource:
    """The object at a URL, or all objects below it."""

    def __init__(self, url: str) -> None:
        """Raises `VaultError` for an unsupported URL."""
        self._url = redact(url)
        self._store = S3Source(url) if url.startswith(S3_SCHEMES) else open_remote(url, RETRY_S)
        self._is_cancelled = False

    def download(self, target: Path) -> list[str]:
        """Copy it to `target`, and return the findings for its owner. Raises `SourceRefused`, `OSError`."""
        objects = self._store.objects()
        for _ in range(DOWNLOADS_MAX):
            warnings = self._check(objects)
            failure = None
            try:
                self._copy(objects, target)
            except OSError as error:
                # Reading an object also fails if it has been deleted or shortened.
                failure = error
            if self._is_cancelled:
                raise InterruptedError(f"{self._url}: the download was cancelled")
            before, objects = objects, self._store.objects()
            if objects == before:
                if failure is not None:
                    raise failure
                return warnings
            _delete(target)
        raise SourceRefused(
            f"{self._url} changed during each of {DOWNLOADS_MAX} downloads: try again when nothing is writing to it"
        )

    def cancel(self) -> None:
        """Make a running download fail before its next object. Safe in another thread."""
        self._is_cancelled = True
        self._store.cancel_retries()

    def _check(self, objects: Mapping[str, RemoteObject]) -> list[str]:
        if "" in objects:
            return self._check_file()
        for name in objects:
            if not {"", ".", ".."}.isdisjoint(name.split("/")):
                raise OSError(f"{self._url} has an object whose name is no valid path: {name!r}")
        if all(PurePosixPath(name).suffix.lower() in IMAGE_SUFFIXES for name in objects):
            return []
        folders = _RemoteFolders(self._store, self._url, objects)
        try:
            require_current(folders_of_parts(folders.root, objects), folders.root, folders)
        except PartsError as error:
            raise SourceRefused(str(error)) from error
        if not folders.denied:
            return []
        return [
            Message.finding(
                "versioned-table-unchecked",
                "Could not check whether {url} is part of a Delta Lake, Iceberg or Hudi table, because the "
                "credentials may not list the folders above it. If it is, its files include deleted rows: add an "
                "export of the table's current version instead.",
                url=self._url,
            )
        ]

    def _check_file(self) -> list[str]:
        """Credentials for one file commonly list no folder, so that is no finding."""
        folders = _RemoteFolders(self._store, self._url, {})
        if folders.root.suffix.lower() != ".parquet":
            return []
        return list(versioned_part_notes(folders.root, folders))

    def _copy(self, objects: Mapping[str, RemoteObject], target: Path) -> None:
        for name, listed in objects.items():
            if self._is_cancelled:
                return
            (target / name).parent.mkdir(parents=True, exist_ok=True)
            self._store.copy(name, target / name)
            if (size := (target / name).stat().st_size) < listed.size_bytes:
                raise OSError(f"{self._url}: only {size:,} of {listed.size_bytes:,} bytes arrived; try again")


class _RemoteFolders:
    """Implements `Folders`. Below the URL it answers from the listing, because a table can have many partitions."""

    def __init__(self, store: RemoteStore, url: str, objects: Mapping[str, RemoteObject]) -> None:
        self._store = store
        self.root = PurePosixPath(store.root())
        self._server = url.rstrip("/").removesuffix(self.root.as_posix().lstrip("/"))
        self.denied = False
        """Whether the store has refused to answer a question."""
        self._names: dict[PurePath, set[str]] = {}
        for name in objects:
            path = self.root / name
            while path != self.root:
                self._names.setdefault(path.parent, set()).add(path.name)
                path = path.parent

    def is_folder(self, path: PurePath) -> bool:
        if path.is_relative_to(self.root):
            return path in self._names
        if path.parent == PurePosixPath():
            return False  # It would be another bucket.
        try:
            return self._store.is_folder(path.as_posix())
        except PermissionError:
            self.denied = True
            return False

    def names(self, folder: PurePath) -> list[str]:
        if folder.is_relative_to(self.root):
            return sorted(self._names[folder])
        return self._store.names(folder.as_posix())

    def describe(self, folder: PurePath) -> str:
        return self._server + folder.as_posix().lstrip("/")


def _delete(target: Path) -> None:
    if target.is_dir():
        shutil.rmtree(target)
    else:
        target.unlink(missing_ok=True)
