"""Reads the program and the extra files that `[recipe.model]` in a job file names."""

import hashlib
import os
from collections.abc import Iterator
from itertools import islice
from pathlib import Path
from typing import Annotated, Any, Self

from pydantic import BaseModel, BeforeValidator, ConfigDict, field_validator, model_validator

from node.app.authoring.files.shared_files import read_shared_program
from node.base.findings.acceptance import require_accepted
from node.base.output_links import require_no_output_link
from node.base.private_files import secret_findings
from node.base.sandbox.bundle import is_bundle, read_program
from node.base.sandbox.extra_files import digest_of, is_code
from node.learning.program.catalog import builtin_programs
from node.learning.spec.models import EXTRA_FILES_MAX, SOURCE_CHARACTERS_MAX


def source_fields(source: str) -> dict[str, str]:
    """A recipe's fields for this source. A folder or a large file gets `sha256`, which keeps it off the ledger."""
    if not is_bundle(source) and len(source) <= SOURCE_CHARACTERS_MAX:
        return {"source": source}
    return {"source": source, "sha256": hashlib.sha256(source.encode()).hexdigest()}


class ProgramTable(BaseModel):
    """`[recipe.model]` for a program. The recipe validates its other fields, such as `config`."""

    model_config = ConfigDict(frozen=True, extra="allow", strict=True)

    file: str
    """The program: a Python file or a folder of modules next to the job file, or the name of a built-in program.

    The proposal holds a file's `source`, or the digest of a folder or a large file.
    """
    files: list[Annotated[str, BeforeValidator(str)]] | dict[str, Any] = []
    """Extra files or folders next to the job file, with at most 64 files. The proposal lists their SHA-256 digests."""
    share_files: bool = False
    """Whether participants download the extra files from the proposer."""

    @field_validator("files", mode="before")
    @classmethod
    def _check_files(cls, files: object) -> object:
        if not isinstance(files, list | dict):
            raise ValueError('must be a list of names, such as ["weights.pt"]')
        return files

    @model_validator(mode="after")
    def _check(self) -> Self:
        if self.share_files and not (isinstance(self.files, list) and self.files):
            raise ValueError("`share_files` = true needs a list of `files`")
        return self

    @classmethod
    def of(cls, recipe: Any) -> Self | None:
        """The table in a job file's recipe; None unless its model names a `file`. Raises `ValidationError`."""
        match recipe:
            case {"model": {"file": str()} as model}:
                return cls.model_validate(model)
        return None

    def read(self, folder: Path) -> dict[str, Any]:
        """The recipe's `model`, with the files read from `folder`. Raises `BundleError`, `OSError`, `ValueError`."""
        path, files = folder / self.file, self.files
        builtin = builtin_programs().get(self.file.removesuffix(".py"))
        # A folder of data can have a built-in program's name.
        is_local = path.is_file() or (path.is_dir() and any(path.glob("*.py")))
        source = builtin if builtin is not None and not is_local else read_program(path)
        if isinstance(files, list):
            names = list(islice((name for entry in files for name in expand_files(folder, entry)), EXTRA_FILES_MAX + 1))
            if len(names) > EXTRA_FILES_MAX:
                raise ValueError(f"`files` includes more than {EXTRA_FILES_MAX} files")
            files = {name: digest_of(folder / name) for name in names}
        if self.share_files and (code := next(filter(is_code, files), None)):
            raise ValueError(f"{code} is code, which belongs in the program's folder where it is reviewed")
        shared = {"shared": {name: (folder / name).stat().st_size for name in files}} if self.share_files else {}
        return {"kind": "program", **(self.model_extra or {}), **shared, "files": files, **source_fields(source)}


def names_local_file(job: Any) -> bool:
    """Whether `ProgramTable` may read files for this decoded job. A server must refuse such a job from a client."""
    match job:
        case {"recipe": {"model": {"file": _}}}:
            return True
    return False


def expand_files(folder: Path, name: str) -> Iterator[str]:
    """The name itself, or for a folder the names of the files below it that aren't hidden."""
    require_no_output_link(folder / name)
    if not (folder / name).is_dir():
        yield name
        return
    if not (entries := sorted(entry for entry in os.listdir(folder / name) if not entry.startswith("."))):
        raise ValueError(f"the folder {name} is empty")
    for entry in entries:
        yield from expand_files(folder, f"{name.rstrip('/')}/{entry}")


def require_shareable(file: Path, recipe: Any) -> None:
    """Raise `FindingError` for a private file of a valid recipe's program, or among those that it shares."""
    if (table := ProgramTable.of(recipe)) is None:
        return
    program = file.parent / table.file
    if any(program.glob("*.py")):
        read_shared_program(program)
    if table.share_files:
        shared = [file.parent / name for entry in table.files for name in expand_files(file.parent, entry)]
        require_accepted(secret_findings(file.parent, shared))
