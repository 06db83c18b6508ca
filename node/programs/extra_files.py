"""Finds and stores a program's extra files, such as pretrained weights. Only a file with the right digest is used."""

import hashlib
import shutil
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from node.base.atomic_files import atomic_write
from node.base.errors import ExplainedError

CODE_SUFFIXES: Final = (".py", ".pyc", ".pyd", ".so")
"""Python imports these files, so they must come from the operator, never from a proposer."""


class ExtraFileError(ExplainedError):
    """An extra file is missing or has the wrong content."""


@dataclass(frozen=True, slots=True)
class ExtraFiles:
    """The places where a member has extra files. Methods block."""

    folders: Sequence[Path] = ()
    """Folders with the operator's own copies, by name."""
    store: Path | None = None
    """The folder with files that were shared for a job, by digest."""

    def find(self, name: str, digest: str) -> Path:
        """The path of a verified copy. Raises `ExtraFileError`."""
        paths = [folder / name for folder in self.folders]
        # A proposer could share the same bytes under a harmless name, in this job or an earlier one.
        is_code = name.lower().endswith(CODE_SUFFIXES)
        if self.store is not None and not is_code and (self.store / digest).exists():
            paths.append(self.store / digest)
        problems: list[str] = []
        for path in paths:
            try:
                if digest_of(path) == digest:
                    return path.absolute()
                problems.insert(0, f"{path} does not match the job's file: expected SHA-256 {digest}.")
            except OSError as error:
                problems.append(f"Cannot read {path}, which the program needs: {error.strerror}.")
        problems.append(
            f"The program needs the file {name}. Set `files` in [learning] of node.toml to the folder with it."
        )
        raise ExtraFileError(problems[0])

    def find_all(self, digests: Mapping[str, str]) -> dict[str, Path]:
        """The paths by name. Raises `ExtraFileError`."""
        return {name: self.find(name, digest) for name, digest in digests.items()}

    def has(self, name: str, digest: str) -> bool:
        """Whether there is a verified copy."""
        try:
            self.find(name, digest)
        except ExtraFileError:
            return False
        return True

    def keep(self, name: str, digest: str) -> None:
        """Copy a file into the store, where later edits of the original don't reach it.

        Raises `ExtraFileError`, `OSError`.
        """
        assert self.store is not None, "only a member shares files"
        if not ExtraFiles(store=self.store).has(name, digest):
            with self.find(name, digest).open("rb") as source, atomic_write(self.store / digest) as copy:
                shutil.copyfileobj(source, copy, 1 << 20)


def digest_of(path: Path) -> str:
    """A file's SHA-256. Raises `OSError`."""
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()
