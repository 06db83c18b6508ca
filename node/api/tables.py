"""Schema validation for tables in files or in the vault."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from node.api.datasets.local_data import is_in_vault
from node.api.errors import InvalidArgument
from node.api.session import Progress, Session, run_in_thread
from node.app.authoring.files.schemafile import read_schema_file
from node.app.folder.settings import Folder
from node.app.folder.settings_file import fallback_encoding
from node.base.findings.acceptance import require_accepted
from node.base.messages import Message
from node.base.table_formats import TABLE_KINDS
from node.edge.rpc import topics
from node.edge.vault import Vault, Version, VersionNotFound
from node.ledger.contracts.schemas import SchemaColumn

if TYPE_CHECKING:
    # Imported lazily: loads pyarrow, which the daemon and most commands don't need.
    from node.tables import Fit, TableSource


@dataclass(frozen=True, slots=True)
class Checked:
    """The result of validating a table against a schema."""

    table: str
    schema: str
    columns: tuple[SchemaColumn, ...]
    fit: "Fit"


_CONVERT = Message.of("fix it with: {lepton data convert}")


class DoesNotFit(InvalidArgument):
    """A table was not added because it doesn't match its schema. `checked` has the details."""

    def __init__(self, path: Path | str, checked: Checked, advice: str = _CONVERT) -> None:
        super().__init__(
            Message.of(
                "{path} does not match {schema}, so nothing was added; {advice}",
                path=path,
                schema=checked.schema,
                advice=advice,
            )
        )
        self.checked = checked


async def check(
    session: Session,
    table: "Path | str | TableSource",
    schema: str,
    version: int | None,
    examples: int,
    read_as: Sequence[str],
    progress: Progress,
) -> Checked:
    """Validate a table against a schema, which is given by name or path."""
    name, columns = await find_schema(session, schema)
    say: Callable[[str], None] = session.say
    source = table
    if isinstance(source, Path | str):
        source = await open_table(session, str(table), version, shows_rows=False)
        if not await _may_show_rows(session, str(table), version):
            session.say("No example values are shown, because that needs a grant for download.")
            examples = 0
            say = _withhold
    opened = source
    fit = await run_in_thread(lambda: _validate_rows(say, opened, columns, examples, read_as, progress))
    return Checked(source.name, name, columns, fit)


async def _may_show_rows(session: Session, table: str, version: int | None) -> bool:
    from node.app.consent.datasets.status import Action, version_status

    if is_local_table(session, table):
        return True
    stored = stored_table(await session.vault(), table, version)
    return version_status(Folder(session.folder), session.settings.org_id, stored, Action.READ).is_usable


def _withhold(note: str) -> None:
    """The reader's notes can quote cells."""


def _validate_rows(
    say: Callable[[str], None],
    source: "TableSource",
    columns: tuple[SchemaColumn, ...],
    examples: int,
    read_as: Sequence[str],
    progress: Progress,
) -> "Fit":
    """Validate a table's rows against `columns`. Blocking."""
    from node.tables import Fitting, open_rows, parse_read_as

    names = [column.name for column in columns]
    texts = {column.name: column.categories for column in columns if column.type == "text"}
    rows = open_rows(source, columns=names, texts=texts, read_as=parse_read_as(read_as))
    require_accepted(rows.notes)
    for note in rows.notes:
        say(note)
    validator = Fitting(columns, rows.names, examples=examples)
    for batch in rows.batches:
        validator.take(batch)
        progress(batch.read_bytes, source.size_bytes)
    progress(source.size_bytes, source.size_bytes)
    return validator.result()


async def open_table(
    session: Session, table: str, version: int | None, *, shows_rows: bool = True, out: Path | None = None
) -> "TableSource":
    """Open a file, or a version in the vault without extracting it.

    The audit trail records that a version's rows are shown, or exported to `out`.
    """
    from node.tables import file_source

    if is_local_table(session, table):
        if version is not None:
            raise InvalidArgument(f"{table} is a file; --version applies only to data sets in the vault")
        return replace(file_source(Path(table)), encoding=fallback_encoding(session.folder) or "")
    return await open_stored(session, table, version, shows_rows=shows_rows, out=out)


async def open_stored(
    session: Session, table: str, version: int | None, *, shows_rows: bool = True, out: Path | None = None
) -> "TableSource":
    """Like `open_table`, for a data set, even if a file has its name."""
    from node.api.datasets.versions import check_before_reading, trail_fields
    from node.app.consent.datasets.stored_tables import stored_source

    vault = await session.vault()
    stored = stored_table(vault, table, version)
    vault.require_usable(stored)
    await check_before_reading(session, stored, shows_rows=shows_rows, is_named=version is not None)
    if shows_rows:
        event = "data-read-locally" if out is None else "data-exported"
        await session.require_record(event, **trail_fields(stored), to=None if out is None else Path.cwd() / out)
    return await run_in_thread(lambda: stored_source(vault, stored, f"{table}, version {stored.number}", vault.open))


def stored_table(vault: Vault, table: str, version: int | None) -> Version:
    """A table in the vault, by default its latest version. Raises `InvalidArgument`."""
    try:
        records, name = vault.records_of(table)
        stored = records.version(name, version)
    except VersionNotFound as error:
        raise InvalidArgument(f"there is no file {table}, and {error}") from error
    if stored.kind not in TABLE_KINDS.values():
        raise InvalidArgument(f"{table} is not a table: its kind is {stored.kind}")
    return stored


async def find_schema(session: Session, schema: str) -> tuple[str, tuple[SchemaColumn, ...]]:
    """Return the name and columns of a schema file or a registered schema."""
    if is_file(schema):
        return schema, read_schema_file(Path(schema)).columns
    return await registered_schema(session, schema)


async def registered_schema(session: Session, schema: str) -> tuple[str, tuple[SchemaColumn, ...]]:
    """Return the name and columns of a registered schema."""
    document = await session.client.query(topics.SCHEMA, schema=schema)
    return document["schema"], columns_of(document)


def columns_of(query_result: dict[str, Any]) -> tuple[SchemaColumn, ...]:
    """Parse the columns in the result of the daemon's `schema` query."""
    columns = ({**column, "categories": tuple(column["categories"])} for column in query_result["columns"])
    return tuple(SchemaColumn(**column) for column in columns)


def is_local_table(session: Session, name: str) -> bool:
    """Whether `name` refers to a file or a folder of Parquet parts, rather than a data set."""
    # `data extract visits --to visits` makes a folder with a data set's name.
    return is_file(name) or (bool(name) and Path(name).is_dir() and not is_in_vault(session, name))


def is_file(name: str) -> bool:
    """Whether `name` refers to a local file rather than something registered."""
    return Path(name).is_file()
