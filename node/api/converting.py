"""Tables brought into another form, by declared conversions."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

from node.api.errors import InvalidArgument
from node.api.session import Progress, Session, run_in_thread
from node.api.tables import Checked, find_schema, open_table
from node.ledger.contracts.schemas import SchemaColumn

if TYPE_CHECKING:
    # Imported where it is used: it loads pyarrow.
    from node.tables import Converter, Misfit, Rows, TableSource

PREVIEW_ROWS = 5
REFUSED_KEPT = 20
"""Refused values that are shown; all are counted."""


@dataclass(frozen=True, slots=True)
class Preview:
    """The first rows, in the columns that change."""

    names: tuple[str, ...]
    rows: tuple[tuple[Any, ...], ...]
    """Each begins with its number."""


@dataclass(frozen=True, slots=True)
class Converted:
    """A table that was converted."""

    before: Preview
    after: Preview
    rows: int
    """How many were written; 0 for a preview alone."""
    checked: Checked | None
    """The new table against the schema, if there is one."""


class NotConverted(InvalidArgument):
    """Values that could not be converted, so that nothing is written."""

    def __init__(self, table: str, count: int, shown: "Sequence[Misfit]") -> None:
        super().__init__(f"{count:,} values of {table} could not be converted: nothing is written")
        self.shown = shown


async def convert(
    session: Session,
    table: str,
    out: Path | None,
    conversions: str,
    schema: str | None,
    version: int | None,
    read_as: Sequence[str],
    progress: Progress,
) -> Converted:
    """Write the table in its new form to `out`, or only preview it."""
    name, columns = ("", ()) if schema is None else await find_schema(session, schema)
    source = await open_table(session, table, version)
    return await run_in_thread(lambda: _converted(session, source, out, conversions, name, columns, read_as, progress))


def _converted(
    session: Session,
    source: "TableSource",
    out: Path | None,
    conversions: str,
    schema: str,
    columns: tuple[SchemaColumn, ...],
    read_as: Sequence[str],
    progress: Progress,
) -> Converted:
    from node.tables import Converter, open_rows, open_writer, parse_read_as, read_conversions

    declared = read_conversions(conversions)
    choice: dict[str, Any] = {
        "columns": [*declared.drop, *declared.column, *(column.name for column in columns)],
        "texts": {column.name: column.categories for column in columns if column.type == "text"},
        "read_as": parse_read_as(read_as),
    }
    rows = open_rows(source, **choice)
    for note in rows.notes:
        session.say(note)
    converter = Converter(declared, rows.names, {column.name: column.type for column in columns})
    before, after = _preview(open_rows(source, **choice), converter)
    if out is None:
        return Converted(before, after, 0, None)
    run = _Run(converter, columns, lambda done: progress(done, source.size_bytes))
    with open_writer(out) as writer:
        for batch in rows.batches:
            writer.write(run.take(batch))
        if run.refused:
            raise NotConverted(source.name, run.refused, run.shown)
    progress(source.size_bytes, source.size_bytes)
    for note in writer.notes:
        session.say(note)
    checked = Checked(str(out), schema, columns, run.fitting.result()) if schema else None
    return Converted(before, after, run.rows, checked)


class _Run:
    """One table on its way through its conversions."""

    def __init__(
        self, converter: "Converter", columns: tuple[SchemaColumn, ...], reached: Callable[[int], None]
    ) -> None:
        from node.tables import Fitting

        self.rows = 0
        self.refused = 0
        self.shown: list[Misfit] = []
        self.fitting = Fitting(columns, converter.names)
        self._holds = bool(columns)
        self._converter = converter
        self._reached = reached

    def take(self, batch: Any) -> Any:
        """The batch after its conversions."""
        from node.tables import Batch, Misfit

        converted = self._converter.convert(batch)
        broken = [Misfit(row.row, "", "row", None, row.words) for row in batch.broken]
        self.refused += len(converted.refused) + len(broken)
        self.shown += [*broken, *converted.refused][: REFUSED_KEPT - len(self.shown)]
        self.rows += converted.cells.num_rows
        if self._holds:
            self.fitting.take(Batch(batch.rows, converted.cells, (), batch.read_bytes))
        self._reached(batch.read_bytes)
        return converted.cells


def _preview(rows: "Rows", converter: "Converter") -> tuple[Preview, Preview]:
    """The first rows before and after, in the columns that change."""
    from node.tables import as_python

    batch = next(rows.batches, None)
    if batch is None:
        return Preview((), ()), Preview((), ())
    few = batch.cells.slice(0, PREVIEW_ROWS)
    after = converter.convert(type(batch)(batch.rows[:PREVIEW_ROWS], few, (), 0)).cells
    dropped = [name for name in rows.names if name not in converter.kept]
    old = [*converter.touched, *dropped]
    new = [*converter.touched.values(), *(name for name in converter.names if name not in converter.kept.values())]
    shown = []
    for names, cells in ((old, few), (new, after)):
        columns = [as_python(cells.column(cells.schema.get_field_index(name))) for name in names]
        numbered = zip(batch.rows.tolist(), zip(*columns, strict=True), strict=False)
        shown.append(Preview(tuple(names), tuple((number, *row) for number, row in numbered)))
    return shown[0], shown[1]
