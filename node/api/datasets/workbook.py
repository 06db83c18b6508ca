"""Turns a sheet into the content of a data set. The workbook's other sheets, comments and skipped rows stay out.

Any other table takes this way too if it needs a hint about more than its encoding.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

import pyarrow as pa
import pyarrow.compute as pc

from node.app.consent.datasets.copies import identity_of
from node.app.consent.datasets.deriving import as_parquet
from node.base.messages import Message
from node.edge.vault import SourceRefused, Stream
from node.tables import ReadAs, Rows, TableError, TableSource, file_source, open_rows, parse_read_as
from node.tables.typed import with_lossless_types

_SPELLED: Final = r"\.[0-9]*0$|E"
"""A number cell is never read with these spellings, so they are text that a conversion would lose."""


def sheet_content(path: Path, name: str, read_as: Sequence[str]) -> tuple[Stream, tuple[str, ...]]:
    """The table as a Parquet file in memory, and the reader's notes. Blocking. Raises `SourceRefused`."""
    try:
        source, hints = file_source(path), parse_read_as(read_as)
        rows = open_rows(source, in_memory=True, read_as=hints)
        cells = _whole(rows)
        types = {**rows.types, **dict.fromkeys(_possible_codes(source, hints, cells, rows.types), "string")}
    except TableError as error:
        raise SourceRefused(str(error)) from error
    if rows.broken is not None:
        raise SourceRefused(
            Message.of("{file}, row {row}: {reason}", file=path, row=rows.broken.row, reason=rows.broken.reason)
        )
    if not rows.count:
        raise SourceRefused(Message.of("{file} has a header but no rows", file=path))
    # The same rows must give the same bytes, however they were batched, so that a repetition adds no version.
    table = with_lossless_types(cells, types, has_zones=True)
    content = replace(as_parquet(table, name), original=identity_of(path), has_inferred_types=True)
    if source.kind != "xlsx":
        return content, (
            *rows.notes,
            Message.finding(
                "stored-as-parquet",
                "{file} is stored as Parquet, so that nobody needs a hint to read it",
                file=path.name,
            ),
        )
    return content, (
        *rows.notes,
        Message.finding("stored-as-parquet", "only this table of {file} is stored, as Parquet", file=path.name),
    )


def _whole(rows: Rows) -> Any:
    return pa.Table.from_batches([batch.cells for batch in rows.batches]).combine_chunks()


def _possible_codes(source: TableSource, read_as: ReadAs, cells: Any, types: Mapping[str, str]) -> list[str]:
    """The columns with texts such as 1.10, which is another id than 1.1. Stored as text, they still read as numbers."""
    floats = [name for name, type_ in types.items() if type_ == "double" and pa.types.is_string(cells[name].type)]
    names = [name for name in floats if pc.any(pc.match_substring_regex(cells[name], _SPELLED)).as_py()]
    if not names:
        return []
    texts = _whole(open_rows(source, columns=names, texts=dict.fromkeys(names, ()), only=True, read_as=read_as))
    # If 1,250 became the text 1.250, a later reader with the same hint would take that for 1250.
    return [name for name in names if not pc.any(pc.not_equal(texts[name], cells[name])).as_py()]
