"""Checks a file or a query's result, and adds it as a version. Every finding stops before anything is stored."""

from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from node.api.arguments import require_none
from node.api.datasets.column_names import check_header
from node.api.datasets.new_version import NewVersion
from node.api.datasets.registration import inherited_schema_note, opened_content, register_version
from node.api.datasets.snapshots import Origin, as_stream, size_warning
from node.api.datasets.stores import local_copy
from node.api.session import Progress, Session, run_in_thread
from node.api.tables import DoesNotFit, check
from node.app.authoring.files.checks.data import description_problems
from node.app.folder.vaults import published_columns
from node.base.findings.acceptance import require_accepted
from node.base.messages import Message
from node.base.read_hints import HEADER, header_hints
from node.base.table_formats import TABLE_KINDS
from node.edge.rpc import Outcome
from node.edge.vault import Vault, Version, redact

if TYPE_CHECKING:
    from node.edge.databases.snapshot import Snapshot

_EXAMPLES = 3


async def add_file(
    session: Session, path: Path | str, new: NewVersion, read_as: Sequence[str], progress: Progress, *, revert: bool
) -> Outcome:
    """See `Data.add`."""
    vault = await session.vault()
    async with (
        local_copy(path, session.report) as local,
        opened_content(session, local, new.name, read_as) as (source, notes),
    ):
        require_none(description_problems(new.label, new.purpose, published_columns(source.columns)))
        require_accepted(notes)
        for note in notes:
            session.say(note)
        if new.inherits_schema and source.kind not in TABLE_KINDS.values():
            session.report(inherited_schema_note(new, is_valid=False))
        if new.schema is not None:
            checked = await check(session, local, new.schema, None, _EXAMPLES, (*read_as, HEADER), progress)
            if new.inherits_schema:
                session.report(inherited_schema_note(new, is_valid=not checked.fit.misfits))
            if checked.fit.misfits:
                raise DoesNotFit(redact(str(path)), checked)
        # With an origin, only the latest version counts as a duplicate.
        origin = b"" if revert else None
        summary = await run_in_thread(lambda: _summary(vault, new.name, local.name, source.row_count))
        _, outcome = await register_version(session, vault, source, new, progress, origin, summary)
    return outcome


def _summary(vault: Vault, name: str, file: str, row_count: int | None) -> list[str]:
    """What shows the owner a wrong file, sheet or name before anything is stored. The row count is not published."""
    notes = []
    if row_count is not None:
        notes.append(Message.of("Rows read from {file}: {count:,}.", file=file, count=row_count))
    notes.append(Message.of("A member that you let fetch this data will see the file's name."))
    if vault.records.numbers(name):
        notes.append(
            Message.of("{name} exists already, so this adds a new version with only this file's data.", name=name)
        )
    return notes


async def add_snapshot(
    session: Session,
    vault: Vault,
    snapshot: "Snapshot",
    source: str,
    query: str,
    new: NewVersion,
    progress: Progress,
    accept_header: bool,
) -> tuple[Version, Outcome]:
    """See `Data.add_query`."""
    # Imported lazily: loads pyarrow.
    from node.tables import TableSource

    def in_rows(done_bytes: int, total_bytes: int) -> None:
        progress(snapshot.rows * done_bytes // total_bytes, snapshot.rows)

    stream = as_stream(snapshot, new.name)
    table = TableSource("the query's result", stream.kind, stream.plain_bytes, snapshot.file.open)
    await run_in_thread(lambda: check_header(session, table, new.name, header_hints(accept_header)))
    require_none(description_problems(new.label, new.purpose, published_columns(stream.columns)))
    for note in snapshot.notes:
        session.say(Message.finding("query-adjusted", "{note}", note=note))
    for note in size_warning(stream.plain_bytes):
        session.say(note)
    if new.schema is not None:
        checked = await check(session, table, new.schema, None, _EXAMPLES, (), in_rows)
        if new.inherits_schema:
            session.report(inherited_schema_note(new, is_valid=not checked.fit.misfits))
        if checked.fit.misfits:
            raise DoesNotFit(table.name, checked, Message.of("change the query, and add it with: {lepton data add}"))
    origin = Origin(source, query, new.schema, snapshot.file.digest)
    return await register_version(session, vault, stream, new, in_rows, origin.to_bytes())
