"""Tables held against schemas, whether they are files or data sets of the vault."""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

from node.api.errors import InvalidArgument
from node.api.session import Progress, Session, run_in_thread
from node.app.formats.schemafile import read_schema_file
from node.base.table_formats import TABLE_KINDS
from node.edge.vault import NotKept
from node.ledger.contracts.schemas import SchemaColumn

if TYPE_CHECKING:
    # Imported where it is used: it loads pyarrow, for which neither the daemon, started by this same program, nor most
    # commands have a use.
    from node.tables import Fit, TableSource


@dataclass(frozen=True, slots=True)
class Checked:
    """A table that was held against a schema."""

    table: str
    schema: str
    columns: tuple[SchemaColumn, ...]
    fit: "Fit"


async def check(
    session: Session,
    table: Path | str,
    schema: str,
    version: int | None,
    examples: int,
    read_as: Sequence[str],
    progress: Progress,
) -> Checked:
    """What of a table's rows does not fit a schema."""
    name, columns = await find_schema(session, schema)
    source = await open_table(session, str(table), version)
    fit = await run_in_thread(lambda: held_against(session, source, columns, examples, read_as, progress))
    return Checked(source.name, name, columns, fit)


def held_against(
    session: Session,
    source: "TableSource",
    columns: tuple[SchemaColumn, ...],
    examples: int,
    read_as: Sequence[str],
    progress: Progress,
) -> "Fit":
    """What of a table's rows does not fit."""
    from node.tables import Fitting, open_rows, parse_read_as

    names = [column.name for column in columns]
    texts = {column.name: column.categories for column in columns if column.type == "text"}
    rows = open_rows(source, columns=names, texts=texts, read_as=parse_read_as(read_as))
    for note in rows.notes:
        session.say(note)
    fitting = Fitting(columns, rows.names, examples=examples)
    for batch in rows.batches:
        fitting.take(batch)
        progress(batch.read_bytes, source.size_bytes)
    progress(source.size_bytes, source.size_bytes)
    return fitting.result()


async def open_table(session: Session, table: str, version: int | None) -> "TableSource":
    """A file, or a version of the vault that is read in place."""
    from node.tables import TableSource, file_source

    if is_file(table):
        if version is not None:
            raise InvalidArgument(f"{table} is a file here; --version is for data sets of the vault")
        return file_source(Path(table))
    vault = await session.vault()
    try:
        kept = vault.records.version(table, version)
    except NotKept as error:
        raise InvalidArgument(f"there is no file {table}, and {error}") from error
    if kept.kind not in TABLE_KINDS.values():
        raise InvalidArgument(f"{table} is of the kind {kept.kind}, which has no rows")
    return TableSource(f"{table}, version {kept.number}", kept.kind, kept.plain_bytes, lambda: vault.open(kept))


async def find_schema(session: Session, schema: str) -> tuple[str, tuple[SchemaColumn, ...]]:
    """Name and columns of a registered schema, or of a schema file."""
    if is_file(schema):
        return schema, read_schema_file(Path(schema)).columns
    return await registered_schema(session, schema)


async def registered_schema(session: Session, schema: str) -> tuple[str, tuple[SchemaColumn, ...]]:
    """Name and columns of a registered schema."""
    found = await session.client.read("schema", schema=schema)
    return found["schema"], columns_of(found)


def columns_of(found: dict[str, Any]) -> tuple[SchemaColumn, ...]:
    """The columns of a schema as the daemon's reading has it."""
    columns = ({**column, "categories": tuple(column["categories"])} for column in found["columns"])
    return tuple(SchemaColumn(**column) for column in columns)


def is_file(name: str) -> bool:
    """Whether a name is a file's here, and not that of something registered."""
    return Path(name).is_file()
