"""The first pass over a table: it collects the formats of its cells, and finds its empty rows, totals and footnotes."""

from collections import deque
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

import numpy as np
import pyarrow as pa

from node.base.file_limits import EMPTY_ROWS_MAX, OversizedError, require_shape
from node.base.messages import Message
from node.tables.column_hints import ColumnHints
from node.tables.declared_codes import without_codes
from node.tables.matcher import Legacy
from node.tables.notation import FormatDetector
from node.tables.raw import Batch, BrokenRow, RawTable
from node.tables.read_as import ReadAs
from node.tables.remarks import LAST_ROWS, last_row, last_rows, slice_batch, without_empty_rows
from node.tables.sum_rows import SMALL_BYTES_MAX


@dataclass(slots=True)
class Scan:
    """The result of the first pass."""

    detector: FormatDetector
    hints: ColumnHints
    legacy: Legacy
    rounded: Collection[str]
    categories: dict[str, Collection[str]] = field(default_factory=dict)
    """The columns that are not numeric, with their categories if these are known. Set after the pass."""
    rows: int = 0
    """The last row's number."""
    count: int = 0
    broken: BrokenRow | None = None
    last_row: int = 0
    """The last data row. Only totals and footnotes follow it."""
    has_remarks: bool = False
    tail: Batch | None = None
    """The last rows of a hand-editable table that are not empty, including any totals and footnotes."""
    small: list[Batch] | None = field(default_factory=list)
    """Likewise, all its rows. None if the table is too large to keep."""
    empty: list[int] = field(default_factory=list)
    doubts: dict[str, str] = field(default_factory=dict)
    kept: deque[Batch] = field(default_factory=deque)
    """The non-empty rows, if the second pass is not to parse the file again."""

    def keep_for_totals(self, batch: Batch) -> None:
        """Update `tail` and `small`. The last batch can be short, as when a file ends without a line break."""
        self.tail = last_rows(self.tail, batch, 2 * LAST_ROWS)
        if self.small is not None:
            self.small.append(batch)
            if sum(kept.cells.nbytes for kept in self.small) > SMALL_BYTES_MAX:
                self.small = None

    def size_bytes(self) -> int:
        """The memory of the rows that are kept to find totals."""
        return sum(batch.cells.get_total_buffer_size() for batch in (self.tail, *(self.small or ())) if batch)

    def take_kept(self) -> Iterator[Batch]:
        while self.kept:
            yield self.kept.popleft()

    def observe(self, batch: Batch) -> None:
        """Update the format statistics. Declared codes don't count: -9 says nothing about a column of dates."""
        if self.hints.missing:
            names = batch.cells.schema.names
            columns = [self.without_codes(*column) for column in zip(names, batch.cells.columns, strict=True)]
            batch = replace(batch, cells=pa.RecordBatch.from_arrays(columns, names=names))
        self.detector.update(batch)

    def without_codes(self, name: str, raw_cells: Any) -> Any:
        """The cells without the declared codes that can be recognized before the column's format is known."""
        return self.without(name, raw_cells, self.hints.missing.get(name, ()), is_standard_form=False)

    def without(self, name: str, cells: Any, codes: Collection[str], *, is_standard_form: bool = True) -> Any:
        """A column's cells with null for each of these codes."""
        return without_codes(
            cells,
            codes,
            categories=self.categories.get(name),
            stored=pa.float32() if name in self.rounded and not self.legacy else None,
            legacy=self.legacy,
            is_standard_form=is_standard_form,
        )

    @property
    def notes(self) -> list[str]:
        notes = [] if self.count else [Message.of("there are no rows below the header")]
        if self.empty:
            rows = (
                Message.of("1 row that is")
                if len(self.empty) == 1
                else Message.of("{count} rows that are", count=len(self.empty))
            )
            notes.append(
                Message.finding(
                    "rows-empty",
                    "skipped {rows} empty or a repeated header (first in row {row})",
                    rows=rows,
                    row=self.empty[0],
                )
            )
        if self.has_remarks:
            notes.append(
                Message.finding("lines-skipped", "skipped the totals or footnotes below row {row}", row=self.last_row)
            )
        return notes


def scan_table(table: RawTable, hints: ColumnHints, read_as: ReadAs, kept_columns: Sequence[str] | None) -> Scan:
    """Scan all rows, holding back the last few until it is clear whether they are data, totals or footnotes."""
    scan = Scan(FormatDetector(table.names), hints, "option" if read_as.is_legacy else None, table.rounded)
    tail: Batch | None = None
    broken: list[BrokenRow] = []
    for batch in table.batches():
        if tail is not None:
            scan.observe(tail)
        broken += batch.broken
        scan.doubts = {**batch.doubts, **scan.doubts}
        non_empty = without_empty_rows(batch) if table.is_hand_editable else batch
        if non_empty is not batch:
            scan.empty += np.setdiff1d(batch.rows, non_empty.rows, assume_unique=True).tolist()
        if table.is_hand_editable and len(non_empty.rows):
            scan.keep_for_totals(non_empty)
        if kept_columns is not None:
            scan.kept.append(replace(non_empty, cells=non_empty.cells.select(kept_columns)))
        scan.rows = max([scan.rows, *batch.rows[-1:].tolist(), *(row.row for row in batch.broken[-1:])])
        require_shape(rows=scan.rows)
        if len(scan.empty) > EMPTY_ROWS_MAX:
            raise OversizedError(EMPTY_ROWS_MAX, "empty rows", "delete them")
        rest = max(0, len(non_empty.rows) - LAST_ROWS)
        scan.observe(slice_batch(non_empty, 0, rest))
        if rest or tail is None or len(non_empty.rows):
            tail = slice_batch(non_empty, rest)
    scan.last_row = scan.rows
    if tail is not None:
        if table.is_hand_editable:
            remarks = {row.row for row in broken if row.is_footnote}
            scan.last_row = last_row(scan.rows, tail, set(scan.empty), remarks, read_as)
        scan.has_remarks = not set(range(scan.last_row + 1, scan.rows + 1)) <= set(scan.empty)
        scan.observe(data_rows(tail, scan))
    scan.broken = broken[0] if broken and broken[0].row <= scan.last_row else None
    scan.count = scan.last_row - sum(row <= scan.last_row for row in scan.empty)
    return scan


def data_rows(batch: Batch, scan: Scan) -> Batch:
    """The batch without totals and footnotes."""
    return slice_batch(batch, 0, int(np.searchsorted(batch.rows, scan.last_row, "right")))
