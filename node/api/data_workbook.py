"""Turns a sheet into the content of a data set. The workbook's other sheets, comments and skipped rows stay out."""

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

import pyarrow as pa

from node.app.folder.copies import identity_of
from node.app.folder.deriving import as_parquet
from node.edge.vault import SourceRefused, Stream
from node.tables import TableError, file_source, open_rows, parse_read_as
from node.tables.typed import with_lossless_types


def sheet_content(path: Path, name: str, read_as: Sequence[str]) -> tuple[Stream, tuple[str, ...]]:
    """The table as a Parquet file in memory, and the reader's notes. Blocking. Raises `SourceRefused`."""
    try:
        rows = open_rows(file_source(path), in_memory=True, read_as=parse_read_as(read_as))
        cells = pa.Table.from_batches([batch.cells for batch in rows.batches])
    except TableError as error:
        raise SourceRefused(str(error)) from error
    if rows.broken is not None:
        raise SourceRefused(f"{path}, row {rows.broken.row}: {rows.broken.reason}")
    if not rows.count:
        raise SourceRefused(f"{path} has a header but no rows")
    # The same rows must give the same bytes, however they were batched, so that a repetition adds no version.
    table = with_lossless_types(cells.combine_chunks(), rows.types, has_zones=True)
    content = replace(as_parquet(table, name), original=identity_of(path), has_inferred_types=True)
    return content, (*rows.notes, f"only this table of {path.name} is stored, as Parquet")
