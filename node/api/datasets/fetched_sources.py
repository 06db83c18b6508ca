"""Finds the fetched rows in a table that is converted, so that their limits follow them into the new file."""

from collections.abc import Sequence
from pathlib import Path

from node.api.session import Session, run_in_thread
from node.api.tables import is_local_table, stored_table
from node.app.consent.datasets.copies import identity_of
from node.app.consent.datasets.fetched_exports import (
    exported_versions,
    has_fetched_rows,
    join_extracts,
    known_exports,
    record_conversion,
)
from node.app.consent.datasets.lineage import lineage_of
from node.app.folder.settings import Folder
from node.base.types import Digest
from node.edge.vault.records import received_owners


async def fetched_sources(session: Session, table: str, version: int | None) -> list[tuple[str, Digest]]:
    """The versions with fetched rows that a table is, or is an export of. Files also work without a member."""
    folder = Folder(session.folder)
    if not await run_in_thread(lambda: received_owners(folder.vault)):
        return []
    if is_local_table(session, table):
        return await _sources_of_file(session, Path(table))
    stored = stored_table(await session.vault(), table, version)
    lineage = await run_in_thread(lambda: lineage_of(folder))
    return [(stored.data, stored.root)] if has_fetched_rows(lineage, session.settings.org_id, stored.data) else []


async def record_converted(session: Session, sources: Sequence[tuple[str, Digest]], file: Path) -> None:
    """Remember a file that was converted from a table with these `fetched_sources`."""
    if sources:
        vault = await session.vault()
        await run_in_thread(lambda: record_conversion(vault, sources, file))


async def _sources_of_file(session: Session, file: Path) -> list[tuple[str, Digest]]:
    folder = Folder(session.folder)
    org = session.settings.org_id
    known = await run_in_thread(lambda: [*known_exports(folder, org), *join_extracts(folder, org)])
    size = (await run_in_thread(file.stat)).st_size
    # Opening the vault may ask for a passphrase.
    if all(each.content.plain_bytes != size for each in known):
        return []
    vault = await session.vault()
    return await run_in_thread(lambda: exported_versions(vault, known, [identity_of(file)]))
