"""Finds and stores a program's extra files, such as pretrained weights. Only a file with the right digest is used."""

import hashlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from node.base.errors import ExplainedError
from node.base.output_links import require_no_output_link

CODE_SUFFIXES: Final = (".py", ".pyc", ".pyd", ".so")
"""Python imports these files, so they must come from the operator, never from a proposer."""
METADATA_SUFFIXES: Final = (".dist-info", ".egg-info", ".egg", ".egg-link")
"""Next to a script, these count as installed packages, whose entry points libraries load as plugins."""
STAGED: Final = "staged"
"""The store's folder for the files of a proposal, which has no job id yet."""


class ExtraFileError(ExplainedError):
    """An extra file is missing or has the wrong content."""


@dataclass(frozen=True, slots=True)
class ExtraFiles:
    """The places where a member has extra files. Methods block."""

    folders: Sequence[Path] = ()
    """Folders with the operator's own copies, by name."""
    store: Path | None = None
    """The files that were shared for jobs: a folder per job, with its files by digest."""
    job: str | None = None
    """The only folder of the store that is searched. None means all, which suits commands whose results stay local."""

    def for_job(self, job: bytes) -> ExtraFiles:
        """Hide other jobs' files, which a program could otherwise name by digest and leak through its updates."""
        return replace(self, job=job.hex())

    def find(self, name: str, digest: str) -> Path:
        """The path of a verified copy. Raises `ExtraFileError`."""
        paths = [folder / name for folder in self.folders]
        # A proposer could share the same bytes under a second, harmless name.
        if self.store is not None and not is_code(name):
            paths += sorted(self.store.glob(f"{self.job or '*'}/{digest}"))
        problems: list[str] = []
        for path in paths:
            try:
                require_no_output_link(path)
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


def is_code(name: str) -> bool:
    """Whether a file at this relative path could run code, or choose which code runs, without being asked to.

    `.pth` is also the suffix of PyTorch weights. Python runs such a file only in `site-packages`, where none is put.
    """
    parts = name.lower().split("/")
    return parts[-1].endswith(CODE_SUFFIXES) or any(part.endswith(METADATA_SUFFIXES) for part in parts)


def digest_of(path: Path) -> str:
    """A file's SHA-256. Raises `OSError`."""
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()
