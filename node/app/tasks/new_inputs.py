"""The inputs of a task that is being proposed. A refused task must not leave them behind."""

import hashlib
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Self

from node.app.folder.settings import Folder
from node.edge.storage import read_card
from node.engine.tasks.documents import salt
from node.engine.tasks.own_inputs import OwnInputs


class NewInputs:
    """Tasks share a file if its content is the same. Methods block, and raise `OSError`."""

    def __init__(self, root: Path, data_key: bytes | None = None, *, is_unique: bool = False) -> None:
        """The inputs are encrypted to the public `data_key`, if there is one. `is_unique` salts their document."""
        self._is_unique = is_unique
        self._inputs = OwnInputs(Folder(root).tasks)
        self._data_key = data_key
        self._stored: set[Path] = set()
        self._created: dict[Path, tuple[int, int]] = {}

    @classmethod
    def encrypted(cls, root: Path, *, is_unique: bool = False) -> Self:
        """For the member in `root`, whose card has its data key. Raises `FileError`."""
        return cls(root, read_card(Folder(root).card).body.data_key, is_unique=is_unique)

    def keep(self, content: bytes) -> str:
        """Store an input. Returns its SHA-256 in hexadecimal."""
        digest = hashlib.sha256(content).hexdigest()
        path = self._inputs.path(digest, is_sealed=self._data_key is not None)
        self._store(path, partial(self._inputs.keep, content, self._data_key))
        return digest

    def keep_document(self, content: bytes, files: Iterable[str]) -> str:
        """Like `keep`, for the document that lists the `files` with these digests."""
        if self._is_unique:
            content += salt()
        digest = hashlib.sha256(content).hexdigest()
        if self._data_key is not None:
            self._store(self._inputs.listing(digest), partial(self._inputs.keep_listing, digest, files))
        return self.keep(content)

    def discard(self) -> None:
        """Delete the inputs that no other task has stored, before or since."""
        for path, stamp in list(self._created.items()):
            with self._inputs.locked(), suppress(FileNotFoundError):
                if _stamp(path) == stamp:
                    path.unlink()

    def _store(self, path: Path, write: Callable[[], object]) -> None:
        if path in self._stored:
            return
        with self._inputs.locked():
            is_new = not path.exists()
            write()
            self._stored.add(path)
            if is_new:
                self._created[path] = _stamp(path)


def _stamp(path: Path) -> tuple[int, int]:
    """Storing an input again replaces its file, which changes this."""
    status = path.stat()
    return status.st_ino, status.st_mtime_ns
