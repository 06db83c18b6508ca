"""Lets commands that read a file also read one of the member's own data sets, without extracting it to disk."""

import os
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager
from pathlib import Path

from node.api.session import Session, run_in_thread
from node.app.folder.settings import Folder
from node.base.output_links import require_no_output_link


@asynccontextmanager
async def file_or_data_set(session: Session, data: Path | str) -> AsyncIterator[Path]:
    """Yield `data` as a path. If only the vault has that name, yield its latest version, decrypted to memory.

    Raises `LearnerError` if that version is not a table or is too large.
    """
    path = Path(data)
    if not _names_data_set(Folder(session.folder), path):
        require_no_output_link(path)
        yield path
        return
    # Imported lazily: loads the vault.
    from node.app.consent.datasets.approved_data import decrypted
    from node.app.consent.datasets.status import require_readable
    from node.app.folder.selections import SelectedDataSet

    vault = await session.vault()
    latest = vault.records.version(path.name)
    require_readable(Folder(session.folder), session.settings.org_id, latest)
    await session.require_record("data-read-locally", data=latest.data, version=latest.number)
    with ExitStack() as stack:
        rows = decrypted(vault, SelectedDataSet(latest.data, latest.number))
        yield await run_in_thread(lambda: stack.enter_context(rows))


@asynccontextmanager
async def find_data(session: Session, data: Path | str) -> AsyncIterator[Path]:
    """Like `file_or_data_set`, but a file is found as by `Session.find_file`. Raises `InvalidArgument` too."""
    if is_data_set(session, data):
        async with file_or_data_set(session, data) as path:
            yield path
    else:
        yield session.find_file(Path(data))


def is_data_set(session: Session, data: Path | str) -> bool:
    """Whether `find_data` takes `data` from the vault."""
    return _names_data_set(Folder(session.folder), Path(data)) and not os.path.exists(session.folder / data)


def _names_data_set(folder: Folder, path: Path) -> bool:
    """Decided without opening the vault, so that a mistyped path doesn't ask for the passphrase."""
    return len(path.parts) == 1 and not os.path.exists(path) and os.path.isdir(folder.vault / "sets" / path)
