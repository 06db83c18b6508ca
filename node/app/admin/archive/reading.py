"""Opens an archive, and authenticates its records."""

import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from node.app.admin.archive.creation import Progress
from node.app.admin.archive.errors import ArchiveError
from node.app.admin.archive.extraction import checked, extract
from node.app.admin.archive.outside import printable
from node.app.admin.archive.records import Content, Defect, Record, Summary, read_records, read_tag
from node.app.admin.archive.soundness import DEFECTS_MAX
from node.app.folder.formats import require_supported_formats
from node.app.folder.settings import Folder, SettingsError, read_settings
from node.edge.storage import FileDamaged, FileMissing, NewerFormat


@dataclass(frozen=True, slots=True)
class OpenArchive:
    """Its records can be read once."""

    records: Iterator[Record]
    passphrase: str = field(repr=False)
    defects: list[Defect]
    """Those among the records that were read."""


@contextmanager
def open_archive(archive: Path, ask_passphrase: Callable[[], str], progress: Progress) -> Iterator[OpenArchive]:
    """Raises `FileError` and `OSError`, as does reading the records."""
    defects: list[Defect] = []

    def reported(records: Iterator[Record]) -> Iterator[Record]:
        for record in records:
            if isinstance(record, Content):
                progress(len(record.data))
            elif isinstance(record, Defect) and len(defects) < DEFECTS_MAX:
                defects.append(Defect(printable(record.file), printable(record.says)))
            yield record

    try:
        file = archive.open("rb")
    except OSError as error:
        raise FileMissing(f"cannot read {archive} ({error.strerror}): check that it exists and is readable") from error
    with file:
        # Before the prompt, so that nobody types a passphrase for the wrong file.
        read_tag(archive, file)
        passphrase = ask_passphrase()
        yield OpenArchive(reported(checked(archive, read_records(archive, file, passphrase))), passphrase, defects)


def extract_member(archive: Path, records: Iterator[Record], staged: Folder) -> Summary:
    """Write the records into an empty folder. Raises `ArchiveError`, `FileError`, `OSError`."""
    try:
        summary = extract(records, staged.root)
    except (FileNotFoundError, NotADirectoryError, FileExistsError) as error:
        raise FileDamaged(f"{archive} has a misplaced file ({error.strerror}): use another backup") from error
    if not staged.settings.is_file():
        raise FileDamaged(f"{archive} does not contain a member's folder: use another backup")
    try:
        require_supported_formats(staged)
        read_settings(staged.root)
    except (SettingsError, NewerFormat) as error:
        reason = str(error).replace(f"{staged.root}{os.sep}", "").replace(str(staged.root), "its folder")
        raise ArchiveError(f"cannot restore {archive}, which Lepton {summary.release} made: {reason}") from error
    return summary
