"""Schemas, which define the columns of tables."""

import builtins
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from node.api.accepting import takes_accept
from node.api.arguments import parse_org
from node.api.datasets.column_names import check_declared_names, check_draft_header
from node.api.datasets.local_data import file_or_data_set, with_encoding
from node.api.session import Progress, Question, Session, no_progress, run_in_thread
from node.api.tables import columns_of
from node.app.authoring.files.schemafile import draft_text, read_schema_file, with_written_levels
from node.base.read_hints import header_hints
from node.base.table_formats import table_stem
from node.edge.rpc import Outcome, topics
from node.ledger.contracts.schemas import SchemaColumn

if TYPE_CHECKING:
    # Imported lazily: loads pyarrow.
    from node.tables import DraftColumn


@dataclass(frozen=True, slots=True)
class Draft:
    """A schema inferred from a table."""

    text: str
    """The schema as TOML, for editing."""
    columns: "tuple[DraftColumn, ...]"


@dataclass(frozen=True, slots=True)
class Schema:
    """A registered schema."""

    name: str
    """owner/name/number."""
    about: str
    registered_ms: int
    columns: tuple[SchemaColumn, ...]


class Schemas:
    """Registered schemas. Use `owner/name` for the latest version, or `owner/name/number`.

    Example::

        draft = await member.schemas.draft("visits.csv")
        Path("visits.toml").write_text(draft.text)
        await member.schemas.register("visits.toml")
    """

    def __init__(self, session: Session) -> None:
        self._session = session

    @takes_accept
    async def draft(
        self,
        table: Path | str,
        *,
        name: str = "",
        read_as: Sequence[str] = (),
        accept_header: bool = False,
        accept: Sequence[str] = (),
        progress: Progress = no_progress,
    ) -> Draft:
        """Infer a schema from a file or a data set in the vault, without publishing it. `name` defaults to its stem."""
        from node.tables import draft_columns, file_source, open_rows, parse_read_as
        from node.tables.cache import caching_reads

        hints = await with_encoding(self._session, table, (*read_as, *header_hints(accept_header)))

        @caching_reads()
        def run_draft(path: Path) -> Draft:
            check_draft_header(self._session, table, path, hints)
            source = file_source(path)
            size = source.size_bytes
            rows = open_rows(source, read_as=parse_read_as(hints))
            for note in rows.notes:
                self._session.report(note)
            inferred = draft_columns(rows, lambda done: progress(done, size))
            columns = [with_written_levels(column) for column in inferred]
            progress(size, size)
            return Draft(draft_text(path.name, columns, name or table_stem(path.name).lower()), tuple(columns))

        async with file_or_data_set(self._session, table, shows_rows=False) as path:
            return await run_in_thread(lambda: run_draft(path))

    @takes_accept
    async def register(self, file: Path | str, *, accept: Sequence[str] = ()) -> Outcome:
        """Publish a schema file on the ledger. Reusing a name adds a version."""
        check_names = partial(check_declared_names, self._session)
        schema = await run_in_thread(lambda: read_schema_file(Path(file), check_names))
        self._session.confirm(
            Question((("schema", schema.name), ("about", schema.about), ("columns", len(schema.columns))))
        )
        return await self._session.submit("schemas", "register", schema)

    async def get(self, schema: str) -> Schema:
        """Return a schema with its columns. Raises `DaemonRefused` if it isn't registered."""
        document = await self._session.client.query(topics.SCHEMA, schema=schema)
        return Schema(document["schema"], document["about"], document["registered_ms"], columns_of(document))

    async def list(self, owner: str = "") -> builtins.list[dict[str, Any]]:
        """List schema versions, newest first, or one `owner`'s sorted by name. `columns` is the column count."""
        return await self._session.client.query(topics.SCHEMAS, owner=parse_org(owner) if owner else None)
