"""Table conversion with declarative rules."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from node.api.data_results import Joined
from node.api.errors import InvalidArgument
from node.api.session import Progress, Session, no_progress, run_in_thread
from node.api.tables import Checked, find_schema, open_table
from node.app.text.units import counted
from node.ledger.contracts.schemas import SchemaColumn

if TYPE_CHECKING:
    # Imported lazily: loads pyarrow.
    from node.tables import Converter, Misfit, Rows, TableSource

PREVIEW_ROWS = 5
REPORTED_FAILURES_MAX = 20
"""Maximum number of failed values to report individually. All of them are counted."""


@dataclass(frozen=True, slots=True)
class Preview:
    """The first rows of the columns that a conversion changes."""

    names: tuple[str, ...]
    rows: tuple[tuple[Any, ...], ...]
    """Each row starts with its row number."""


@dataclass(frozen=True, slots=True)
class Converted:
    """The result of a table conversion."""

    before: Preview
    after: Preview
    rows: int
    """The number of rows written; 0 for a preview."""
    checked: Checked | None
    """The result of validating the new table, if a schema was given."""
    stored: Joined | None = None
    """The new version, if the table was stored as a data set."""


class NotConverted(InvalidArgument):
    """Some values could not be converted, so nothing was written. `shown` lists the first failures."""

    def __init__(self, table: str, count: int, shown: "Sequence[Misfit]") -> None:
        super().__init__(f"{counted(count, 'value')} of {table} could not be converted: nothing was written")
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
    """Write the converted table to `out`, or only preview it if `out` is None."""
    name, columns = ("", ()) if schema is None else await find_schema(session, schema)
    source = await open_table(session, table, version, out=out)
    if out is None:
        return await run_in_thread(lambda: convert_rows(session, source, conversions, read_as, None, name, columns))

    def write_file() -> Converted:
        # Imported lazily: loads pyarrow.
        from node.tables import open_writer

        with open_writer(out) as writer:
            converted = convert_rows(session, source, conversions, read_as, writer.write, name, columns, progress)
        for note in writer.notes:
            session.say(note)
        if converted.checked is None:
            return converted
        return replace(converted, checked=replace(converted.checked, table=str(out)))

    # Imported lazily: the small client has no vault.
    from node.api.datasets.fetched_sources import fetched_sources, record_converted

    sources = await fetched_sources(session, table, version)
    written = await run_in_thread(write_file)
    await record_converted(session, sources, out)
    return written


def convert_rows(
    session: Session,
    source: "TableSource",
    conversions: str,
    read_as: Sequence[str],
    write: Callable[[Any], None] | None,
    schema: str = "",
    columns: tuple[SchemaColumn, ...] = (),
    progress: Progress = no_progress,
) -> Converted:
    """Pass each converted batch to `write`, or only preview without that. Blocks, and raises `NotConverted`."""
    from node.tables import Converter, open_rows, parse_read_as, read_conversions
    from node.tables.cache import caching_reads

    rules = read_conversions(conversions)
    options: dict[str, Any] = {
        "columns": [*rules.drop, *rules.column, *(column.name for column in columns)],
        "texts": {column.name: column.categories for column in columns if column.type == "text"},
        "numbers": [column.name for column in columns if column.type != "text" and column.name not in rules.column],
        "read_as": parse_read_as(read_as),
    }
    with caching_reads():
        rows = open_rows(source, **options)
        for note in rows.notes:
            session.report(note)
        converter = Converter(rules, rows.names, {column.name: column.type for column in columns})
        for batch in rows.reread(converter.matched) if converter.matched else ():
            converter.observe(batch)
        before, after = _preview(open_rows(source, **options), converter)
        if write is None:
            return Converted(before, after, 0, None)
        run = _Conversion(converter, columns, lambda done: progress(done, source.size_bytes))
        for batch in rows.batches:
            write(run.convert(batch))
    if run.failed_count:
        raise NotConverted(source.name, run.failed_count, run.failures)
    progress(source.size_bytes, source.size_bytes)
    checked = Checked(source.name, schema, columns, run.validator.result()) if schema else None
    return Converted(before, after, run.rows, checked)


class _Conversion:
    """Converts a table batch by batch, counting failures and validating the output."""

    def __init__(
        self, converter: "Converter", columns: tuple[SchemaColumn, ...], on_progress: Callable[[int], None]
    ) -> None:
        from node.tables import Fitting

        self.rows = 0
        self.failed_count = 0
        self.failures: list[Misfit] = []
        self.validator = Fitting(columns, converter.names)
        self._has_schema = bool(columns)
        self._converter = converter
        self._on_progress = on_progress

    def convert(self, batch: Any) -> Any:
        """Convert one batch."""
        from node.tables import Batch, Misfit

        converted = self._converter.convert(batch)
        broken = [Misfit(row.row, "", "row", None, row.reason) for row in batch.broken]
        self.failed_count += len(converted.refused) + len(broken)
        self.failures += [*broken, *converted.refused][: REPORTED_FAILURES_MAX - len(self.failures)]
        self.rows += converted.cells.num_rows
        if self._has_schema:
            self.validator.take(Batch(batch.rows, converted.cells, (), batch.read_bytes))
        self._on_progress(batch.read_bytes)
        return converted.cells


def _preview(rows: "Rows", converter: "Converter") -> tuple[Preview, Preview]:
    """Return the first rows of the changed columns, before and after conversion."""
    from node.tables import as_python

    batch = next(rows.batches, None)
    if batch is None:
        return Preview((), ()), Preview((), ())
    before = batch.cells.slice(0, PREVIEW_ROWS)
    after = converter.convert(type(batch)(batch.rows[:PREVIEW_ROWS], before, (), 0)).cells
    dropped = [name for name in rows.names if name not in converter.kept]
    old = [*converter.touched, *dropped]
    new = [*converter.touched.values(), *(name for name in converter.names if name not in converter.kept.values())]
    previews = []
    for names, cells in ((old, before), (new, after)):
        columns = [as_python(cells.column(cells.schema.get_field_index(name))) for name in names]
        numbered = zip(batch.rows.tolist(), zip(*columns, strict=True), strict=False)
        previews.append(Preview(tuple(names), tuple((number, *row) for number, row in numbered)))
    return previews[0], previews[1]
