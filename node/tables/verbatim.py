"""Reads the rows of a text file with the cells as they are written, for a result that repeats them."""

from dataclasses import replace
from typing import Any

import numpy as np
import pyarrow as pa

from node.tables.read_as import ReadAs
from node.tables.reading import open_raw
from node.tables.rows import Rows
from node.tables.sources import TableSource
from node.tables.text_format import TextFormat


def verbatim_rows(source: TableSource, rows: Rows, read_as: ReadAs) -> tuple[Any, TextFormat]:
    """The cells of `rows` as a `pyarrow.Table`, and the format of their delimited file. Raises `TableError`."""
    raw = open_raw(source, replace(read_as, units=()))
    assert raw.text_format is not None, "the source is a text file"
    text_format = replace(raw.text_format, decimal=rows.decimal or raw.text_format.decimal)
    numbers = np.concatenate([batch.rows for batch in rows.batches])
    batches = [batch.cells.filter(np.isin(batch.rows, numbers)) for batch in raw.batches()]
    schema = pa.schema((name, pa.string()) for name in raw.names)
    return pa.Table.from_batches(batches, schema).select(rows.names), text_format
