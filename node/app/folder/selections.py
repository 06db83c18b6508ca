"""The data that an approval names: a file or folder, or a version of a data set. The journal stores their encoding."""

from dataclasses import dataclass, field
from pathlib import Path

from node.app.folder.commitments import FileCommitment, commit_data
from node.base.ml.ports import LearnerError
from node.base.read_hints import CELLWISE, LEGACY_LAYOUT, LEGACY_MATCHING, ZEROED
from node.base.sandbox.data_folder import DataFolderError
from node.base.types import Digest


@dataclass(frozen=True, slots=True)
class SelectedDataSet:
    """A data set in the vault that the operator chose for a job."""

    data: str
    """`owner/name`."""
    number: int
    """The version's number in the vault."""
    root: Digest | None = None
    """The version's fingerprint, since version numbers can change when the vault is restored. None in old files."""
    notes: tuple[str, ...] = field(default=(), compare=False)
    """Warnings about the rows that the operator saw when approving the job."""
    is_opaque: bool = False
    """Whether the job's program reads the file itself. It may then be any file, and it keeps its original name."""
    read_as: tuple[str, ...] = field(default=(), compare=False)
    """The `--read-as` hints with which the job reads the table."""


Selection = FileCommitment | SelectedDataSet


def data_name(selection: Selection) -> str:
    """The path of a file, or the name of a data set."""
    return selection.path if isinstance(selection, FileCommitment) else selection.data


def given_hints(selection: Selection) -> tuple[str, ...]:
    """The hints that a person gave. A new approval has a new row count, so it needs none of the daemon's own."""
    own = (CELLWISE, LEGACY_LAYOUT, LEGACY_MATCHING, ZEROED)
    return tuple(hint for hint in selection.read_as if not hint.startswith(own))


def fingerprint_of(selection: Selection) -> Digest | None:
    """What identifies the data in an approval; None in the oldest records."""
    return selection.commitment if isinstance(selection, FileCommitment) else selection.root


def data_sets_of(selection: Selection) -> tuple[str, ...]:
    """The `data` of a permit with this selection."""
    return () if isinstance(selection, FileCommitment) else (selection.data,)


def require_unchanged(path: Path, committed: FileCommitment, what: str = "job") -> None:
    """Raise `LearnerError` unless the file or folder is readable and as it was when the job was approved."""
    try:
        if commit_data(path, committed.path, committed.salt) != committed:
            raise LearnerError(f"{committed.path} has changed since it was approved for this {what}: restore it")
    except OSError as error:
        raise LearnerError(f"cannot read {path}: {error.strerror}") from error
    except DataFolderError as error:
        raise LearnerError(str(error)) from error
