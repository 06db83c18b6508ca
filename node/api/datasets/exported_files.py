"""Lists the files to which the audit trail says that versions were exported. Functions block."""

import json
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from node.app.folder.audit_trail import AuditTrail, day_of
from node.app.folder.settings import Folder
from node.base.messages import Message
from node.base.types import Digest
from node.edge.vault import Version

_EVENT: Final = b'"event": "data-exported"'


def exported_files(
    folder: Folder, versions: Collection[Version], is_gone: Callable[[str, Digest], bool] = lambda data, root: False
) -> list[str]:
    """A note for each export of these versions, and of others that `is_gone` selects by data set and fingerprint."""
    roots = {version.root for version in versions}
    numbers = {(version.data, version.number) for version in versions}
    notes = {}
    try:
        for entry in _exports(folder):
            # Verifying the trail reports damaged entries.
            with suppress(KeyError, TypeError, ValueError):
                fields = entry["fields"]
                data, number = fields["data"], fields["version"]
                if "fingerprint" in fields:
                    root = Digest(bytes.fromhex(fields["fingerprint"]))
                    is_listed = root in roots or is_gone(data, root)
                else:
                    is_listed = (data, number) in numbers
                if is_listed:
                    notes[data, number, fields["to"]] = _note(data, number, fields["to"], day_of(entry["time_ms"]))
    except OSError as error:
        return [*notes.values(), f"cannot list all exported files, because the audit trail is unreadable: {error}"]
    return list(notes.values())


def _note(data: str, number: int, path: str, day: str) -> str:
    return Message.finding(
        "exported-file-remains",
        "version {number} of {data} was exported to {path} on {day}. Delete that export yourself, if it still exists.",
        number=number,
        data=data,
        path=path,
        day=day,
    )


def _exports(folder: Folder) -> Iterator[Any]:
    for path in AuditTrail(folder).files():
        # An operator may archive old files at any time.
        with suppress(FileNotFoundError):
            yield from _exports_in(path)


def _exports_in(path: Path) -> Iterator[Any]:
    with path.open("rb") as file:
        for line in file:
            if _EVENT in line:
                with suppress(ValueError):
                    yield json.loads(line)
