"""What a data owner stores about its studies, encrypted: each approval's choices, and how its rows have been used."""

from dataclasses import dataclass
from pathlib import Path
from typing import TypeVar

from node.analytics.errors import AnalyticsError
from node.base.codec import DecodeError, decode, encode
from node.base.ports import Sealer
from node.base.types import Digest, OrgId
from node.edge.storage import PRIVATE_MODE, make_private_folder, write_atomically
from node.edge.storage.errors import FileError

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class StudyChoices:
    """How this member reads its table in a study."""

    sha256: Digest
    """Of the table's bytes. It identifies the same data in another study, whether as a file or as a data set."""
    choices: bytes
    """`node.analytics.data.choices.Choices` as JSON."""
    read_as: tuple[str, ...]
    notes: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class History:
    """How queries have used one table, in all studies. It only grows."""

    cohorts: tuple[bytes, ...] = ()
    """See `node.analytics.data.site.Site.record`."""
    owners: tuple[tuple[OrgId, ...], ...] = ()
    """The sets of owners whose rows were pooled."""


class StudyRecords:
    """The files, in the folder of approvals. Methods block, and raise `AnalyticsError` and `OSError`."""

    def __init__(self, folder: Path, sealer: Sealer) -> None:
        self.folder = folder
        self._sealer = sealer

    def choices(self, study: Digest, data: Digest) -> StudyChoices:
        """The choices of the approval with the commitment `data`."""
        name = _choices_name(study, data)
        if (choices := self._read(StudyChoices, name)) is None:
            raise AnalyticsError(
                f"approvals/{name} is missing: restore it from a backup, or amend the study and approve it again"
            )
        return choices

    def keep_choices(self, study: Digest, data: Digest, choices: StudyChoices) -> None:
        """Store the choices before the approval is submitted."""
        self._write(_choices_name(study, data), encode(choices))

    def history(self, table: Digest) -> History:
        """The history of the table with this SHA-256."""
        return self._read(History, _history_name(table)) or History()

    def keep_history(self, table: Digest, history: History) -> None:
        """Store a table's history before anything that it adds is sent."""
        self._write(_history_name(table), encode(history))

    def _read(self, kind: type[T], name: str) -> T | None:
        try:
            return decode(kind, self._sealer.open(name, (self.folder / name).read_bytes()))
        except FileNotFoundError:
            return None
        except (DecodeError, FileError) as error:
            raise AnalyticsError(f"approvals/{name} is damaged: restore it from a backup") from error

    def _write(self, name: str, content: bytes) -> None:
        make_private_folder(self.folder)
        write_atomically(self.folder / name, self._sealer.seal(name, content), mode=PRIVATE_MODE)


def _choices_name(study: Digest, data: Digest) -> str:
    return f"{study.hex()}-{data.hex()}.study"


def _history_name(table: Digest) -> str:
    return f"{table.hex()}.history"
