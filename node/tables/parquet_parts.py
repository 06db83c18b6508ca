"""Reads a folder of Parquet parts as one table, with the columns of all parts and of their partitions."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any, BinaryIO

import pyarrow as pa
from pyarrow import parquet

from node.base.file_limits import PARQUET_ROWS, PARQUET_VALUES, TEXT, require_shape
from node.base.messages import Message
from node.base.parquet_folders import Part
from node.tables.errors import TableError, reporting_limits
from node.tables.parquet import read_parquet, schema_and_rows
from node.tables.raw import Batch, RawTable
from node.tables.sources import TableSource
from node.tables.typed import widened

_INDEX_COLUMNS = ("__index_level_0__", "__null_dask_index__")
"""What pandas and Dask call an index without a name."""

Types = Mapping[str, Any]


def read_parts(source: TableSource) -> RawTable:
    """Open a source that has `parts`. Raises `TableError`."""
    files = [_source_of(source, part) for part in source.parts]
    types: dict[str, Any] = {}
    layouts: dict[frozenset[str], Part] = {}
    rows = 0
    for part, file in zip(source.parts, files, strict=True):
        own, count = _types_and_rows(file, part)
        rows += count
        # Spark writes empty parts outside the partitions.
        if count:
            layouts.setdefault(frozenset(own), part)
        for name, type_ in own.items():
            types[name] = _common_type(file, name, types.get(name, type_), type_)
        with reporting_limits(source.name):
            # Each part alone may stay below the limits' floors.
            require_shape(columns=len(types), rows=rows)
            PARQUET_ROWS.require(rows, source.size_bytes)
    _require_one_table(source, layouts)
    note = Message.finding("parts-combined", "read the folder's parts ({count}) as one table", count=len(files))
    lacking = {name: part.name for own, part in reversed(layouts.items()) for name in types if name not in own}

    def select(names: tuple[str, ...]) -> RawTable:
        selected = {name: types[name] for name in names}
        return RawTable(names, lambda: _batches(source, files, selected, rows))

    return replace(select(tuple(types)), notes=(note,), select=select, partial_columns=lacking)


def write_as_one_file(source: TableSource, file: BinaryIO) -> None:
    """Write the parts as one Parquet file that is read like the folder. Raises `TableError`, `OSError`."""
    table = read_parts(source)
    writer = None
    try:
        for batch in table.batches():
            writer = writer or parquet.ParquetWriter(
                file, batch.cells.schema, compression="zstd", write_page_checksum=True
            )
            writer.write(batch.cells)
    finally:
        if writer is not None:
            writer.close()


def _source_of(folder: TableSource, part: Part) -> TableSource:
    return TableSource(f"{folder.name}/{part.name}", "parquet", part.size_bytes, partial(_open, part))


def _open(part: Part) -> BinaryIO:
    return part.path.open("rb")


def _types_and_rows(file: TableSource, part: Part) -> tuple[Types, int]:
    schema, rows = schema_and_rows(file)
    if len(set(schema.names)) < len(schema.names):
        raise TableError(f"{file.name} has duplicate column names, so it cannot be matched with the other parts")
    types = {field.name: field.type for field in schema if field.name not in _INDEX_COLUMNS}
    for name, _ in part.partition:
        # Some writers also keep the column in the file. Otherwise it is text, whose type is inferred as in CSV.
        types.setdefault(name, pa.string())
    return types, rows


def _common_type(file: TableSource, name: str, before: Any, own: Any) -> Any:
    if before == own:
        return own
    schemas = [pa.schema([(name, type_)]) for type_ in (before, own)]
    try:
        return pa.unify_schemas(schemas, promote_options="permissive").field(0).type
    except pa.ArrowException as error:
        raise TableError(
            f"{file.name} stores column {name} as {own}, but earlier parts store it as {before}: export all parts "
            "with the same types"
        ) from error


def _require_one_table(source: TableSource, layouts: Mapping[frozenset[str], Part]) -> None:
    """Columns may be added over time, or differ between partitions. Otherwise the files are different tables."""
    widest = max(layouts, key=len, default=frozenset())
    for names, part in layouts.items():
        if not names <= widest and not part.partition:
            raise TableError(
                f"{source.name} seems to hold different tables: {part.name} and {layouts[widest].name} each have "
                "columns that the other lacks. Name one file, or give each table its own folder"
            )


def _batches(source: TableSource, files: Sequence[TableSource], types: Types, rows: int) -> Iterator[Batch]:
    with reporting_limits(source.name):
        PARQUET_VALUES.require(rows * len(types), source.size_bytes)
    rows_before = bytes_before = text_bytes = 0
    for part, file in zip(source.parts, files, strict=True):
        table = read_parquet(file)
        assert table.select is not None, "Parquet is columnar"
        # Without any column, there would be no rows to count.
        stored = tuple(name for name in table.names if name in types) or table.names[:1]
        count = 0
        for batch in table.select(stored).batches():
            count += len(batch.rows)
            columns = [_column(file, batch.cells, dict(part.partition), *column) for column in types.items()]
            text_bytes += sum(cells.nbytes for cells in columns if not pa.types.is_primitive(cells.type))
            with reporting_limits(source.name):
                TEXT.require(text_bytes, source.size_bytes)
            cells = pa.RecordBatch.from_arrays(columns, names=list(types)) if columns else batch.cells.select([])
            yield replace(batch, rows=batch.rows + rows_before, cells=cells, read_bytes=bytes_before + batch.read_bytes)
        rows_before += count
        bytes_before += part.size_bytes
    if rows_before != rows:
        raise TableError(f"{source.name} changed while it was read: try again")


def _column(file: TableSource, cells: Any, partition: Mapping[str, str | None], name: str, type_: Any) -> Any:
    if name in cells.schema.names:
        column = cells.column(name)
    elif partition.get(name) is not None:
        column = pa.repeat(partition[name], cells.num_rows)
    else:
        return pa.nulls(cells.num_rows, type_)
    if column.type == pa.float32() and type_ == pa.float64():
        # 5.7 must not become 5.699999809 beside the other parts' 5.7.
        return widened(column)
    try:
        return column.cast(type_)
    except pa.ArrowException as error:
        raise TableError(
            f"{file.name} has values in column {name} that don't fit the other parts' type, {type_}: export all parts "
            "with the same types"
        ) from error
