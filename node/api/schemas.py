"""Schemas: what the columns of data sets are."""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, cast

from node.api.arguments import parse_org
from node.api.session import Progress, Question, Session, run_in_thread, unseen
from node.api.tables import columns_of
from node.app.formats.schemafile import draft_text, read_schema_file
from node.ledger.contracts.schemas import SchemaColumn
from node.operator import Outcome

if TYPE_CHECKING:
    # Imported where it is used: it loads pyarrow.
    from node.tables import DraftColumn


@dataclass(frozen=True, slots=True)
class Draft:
    """A schema that a table suggests."""

    text: str
    """The schema file (TOML), for a person to read and edit."""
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
    """The network's schemas. One is named `owner/name`, or `owner/name/number` for a version."""

    def __init__(self, session: Session) -> None:
        self._session = session

    async def draft(
        self, table: Path | str, *, name: str = "", read_as: Sequence[str] = (), progress: Progress = unseen
    ) -> Draft:
        """Draft a schema from the rows of a file. Nothing is published."""
        from node.tables import draft_columns, file_source, open_rows, parse_read_as

        path = Path(table)

        def drafted() -> Draft:
            size = path.stat().st_size
            rows = open_rows(file_source(path), read_as=parse_read_as(read_as))
            for note in rows.notes:
                self._session.say(note)
            columns = draft_columns(rows, lambda done: progress(done, size))
            progress(size, size)
            return Draft(draft_text(path.name, columns, name or path.stem.lower()), tuple(columns))

        return await run_in_thread(drafted)

    async def register(self, file: Path | str) -> Outcome:
        """Put the schema of a file on the ledger; a name that is in use makes its next version."""
        schema = read_schema_file(Path(file))
        self._session.confirm(
            Question((("schema", schema.name), ("about", schema.about), ("columns", len(schema.columns))))
        )
        return await self._session.submit("schemas", "register", schema)

    async def get(self, schema: str) -> Schema:
        """A registered schema with its columns."""
        found = await self._session.client.read("schema", schema=schema)
        return Schema(found["schema"], found["about"], found["registered_ms"], columns_of(found))

    async def list(self, owner: str = "") -> list[dict[str, Any]]:
        """All versions, the newest first; of one `owner` by name. Each has `schema`, `about` and a count `columns`."""
        found = await self._session.client.read("schemas", owner=parse_org(owner) if owner else None)
        return cast("list[dict[str, Any]]", found)
