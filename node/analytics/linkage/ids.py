"""Reads the id of each row of a table, from one or several columns. No message quotes an id."""

import json
import math
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Final

import numpy as np
import pyarrow as pa

from node.analytics.linkage.errors import LinkageError
from node.analytics.linkage.messages import IDS_MAX, IdSummary, IdTable
from node.analytics.linkage.normalization import ROUNDED, UnusableCellError, normal_forms, normalize
from node.analytics.linkage.shapes import Shapes
from node.base.messages import Message
from node.ledger.contracts.linkages import IdKind
from node.tables import ReadAs, Rows, TableError, TableSource, file_source, open_rows, parse_read_as, plain
from node.tables.ids import has_lost_digits, id_texts
from node.tables.loose_ids import loose_id
from node.tables.matching import match_names
from node.tables.normalization import BLANKS
from node.tables.raw import Numbers, listed
from node.tables.read_as import AUTO_DETECT
from node.tables.reading import column_names
from node.tables.redcap import KeyColumns, has_value, ids_by_record, key_columns

EXCEL_DIGITS: Final = 15
_NUMERIC_TYPES: Final = (pa.types.is_integer, pa.types.is_floating, pa.types.is_decimal)
_CHANCE_MAX: Final = 1e-6
"""Trailing zeros that are less likely than this are taken for rounding."""
_EXCESS_MIN: Final = 3
"""They must also be this many times as frequent as by chance: some check digits are 0 twice as often as others."""


@dataclass(frozen=True, slots=True, repr=False)
class Ids:
    """A table's ids, in the order of `open_rows`."""

    by_row: list[str | None]
    """Each row's normalized id, or None if one of its cells is blank or missing. In REDCap, its record's id."""
    numbers: Numbers
    """Each row's number."""
    summary: IdSummary


@dataclass(frozen=True, slots=True, repr=False)
class _Cells:
    """The normalized cells of the id's columns."""

    columns: list[list[str | None]]
    records: list[str | None] | None
    """Each row's REDCap record id. Empty if the export lacks that column, and None for another table."""
    numbers: Numbers
    notes: list[str]
    warnings: list[str]
    shapes: dict[str, str]


def ids_of(table: IdTable) -> Ids:
    """`read_ids` for the table in a request to the worker."""
    source = file_source(Path(table.path))
    return read_ids(source, table.columns, table.kinds, parse_read_as(table.read_as), table.excluded)


def read_ids(
    source: TableSource,
    columns: Sequence[str],
    kinds: Sequence[IdKind],
    read_as: ReadAs = AUTO_DETECT,
    excluded: Mapping[str, Sequence[str]] | None = None,
) -> Ids:
    """Read and normalize the ids. Raises `LinkageError` if a cell is unusable, or no row has an id.

    A cell counts as blank if it has the normal form of one of its column's `excluded` ids.
    """
    if len(columns) != len(kinds):
        raise LinkageError(
            Message.of(
                "name one id column for each of the linkage's kinds, in this order: {kinds}", kinds=_names(kinds)
            )
        )
    excluded = excluded or {}
    cells = _read_cells(source, columns, kinds, read_as, excluded)
    by_row = list(map(_join, zip(*cells.columns, strict=True)))
    if cells.records is not None and None in by_row:
        whole = cells
        if read_as.form or read_as.event:
            # A record's id may be in a row that was not chosen.
            whole = _read_cells(source, columns, kinds, replace(read_as, form=None, event=None), excluded)
        by_row = _ids_of_records(source, by_row, cells, whole)
    return Ids(by_row, cells.numbers, _summarize(source, by_row, cells))


def split_id(id_: str, columns: int) -> list[str]:
    """The normalized cells of an id that has this many columns."""
    return [id_] if columns == 1 else list(json.loads(id_))


def loosened(id_: str, kinds: Sequence[IdKind]) -> str | None:
    """The current form of an id from an earlier linkage, which may have compared the loose columns as text."""
    cells = zip(split_id(id_, len(kinds)), kinds, strict=True)
    return _join([loose_id(cell) if kind is IdKind.LOOSE else cell for cell, kind in cells])


def _read_cells(
    source: TableSource,
    columns: Sequence[str],
    kinds: Sequence[IdKind],
    read_as: ReadAs,
    excluded: Mapping[str, Sequence[str]],
) -> _Cells:
    by_column: list[list[str | None]] = [[] for _ in columns]
    records: list[str | None] = []
    numbers = []
    try:
        redcap = key_columns(names := column_names(source, read_as))
        record = _record_column(redcap, names, columns)
        rows = _open(source, columns, record, read_as)
        readers = [
            _Column(source, name, kind, read_as, rows, excluded.get(name, ()))
            for name, kind in zip(columns, kinds, strict=True)
        ]
        for batch in rows.batches:
            for reader, cells in zip(readers, by_column, strict=True):
                cells.extend(reader.read(batch.cells[reader.name], batch.rows))
            records += _record_ids(batch.cells[record]) if record else ()
            numbers.append(batch.rows)
    except TableError as error:
        raise LinkageError(error.message) from error
    for reader in readers:
        reader.require_usable()
    notes = [*rows.notes, *(note for reader in readers for note in reader.notes())]
    warnings = [warning for reader in readers for warning in reader.warnings()]
    shapes = {reader.name: counts for reader in readers if (counts := reader.shapes.counts())}
    return _Cells(by_column, None if redcap is None else records, np.concatenate(numbers), notes, warnings, shapes)


class _Column:
    """Normalizes the cells of one column, and looks for signs of rounding."""

    def __init__(
        self, source: TableSource, name: str, kind: IdKind, read_as: ReadAs, rows: Rows, excluded: Sequence[str]
    ) -> None:
        self.name = name
        self.shapes = Shapes()
        self._source = source
        self._kind = kind
        self._read_as = read_as
        self._where = Message.of("{file}, column {column}", file=source.name, column=name)
        self._missing = _missing_codes(name, kind, read_as)
        self._excluded = normal_forms(excluded, kind, read_as)
        self._excluded_rows: list[int] = []
        self._spellings: dict[str, tuple[str, int]] = {}
        """The first spelling of each loose id, and its row."""
        self._merged: dict[str, str] = {}
        """For each loose id with several spellings, two of their rows."""
        self._is_numeric = False
        self._long_ids: set[str] = set()
        self._markers: list[int] = []
        self._unusable: list[int] = []
        self._first_problem = ""
        if name in rows.rounded:
            raise LinkageError(Message.of("{place}: an id {problem}", place=self._where, problem=ROUNDED))

    def read(self, cells: Any, numbers: Numbers) -> list[str | None]:
        """The normalized cells of a batch."""
        if has_lost_digits(cells):
            raise LinkageError(Message.of("{place}: an id {problem}", place=self._where, problem=ROUNDED))
        cells = plain(cells)
        self._require_type(cells.type)
        if any(is_type(cells.type) for is_type in _NUMERIC_TYPES):
            self._is_numeric = True
            # A stored number becomes text with a decimal point, whatever the owner has said about the file's texts.
            self._read_as = replace(self._read_as, decimal=".")
        ids: list[str | None] = []
        for text, number in zip(id_texts(cells), numbers, strict=True):
            try:
                id_ = normalize(text or "", self._kind, self._read_as)
            except UnusableCellError as error:
                self._unusable.append(int(number))
                self._first_problem = self._first_problem or str(error)
                ids.append(None)
                continue
            if id_ is None and text and text.strip(BLANKS):
                self._markers.append(int(number))
            if id_ in self._excluded:
                self._excluded_rows.append(int(number))
                ids.append(None)
            elif id_ is None or id_ in self._missing:
                ids.append(None)
            else:
                self._count(id_, text or "", int(number))
                ids.append(id_)
        self._long_ids.update(id_ for id_ in ids if id_ and len(id_) > EXCEL_DIGITS and id_.isdecimal())
        return ids

    def require_usable(self) -> None:
        """Raise `LinkageError` if a cell was unusable, or the ids have passed through Excel as numbers."""
        if self._unusable:
            first, *others = self._unusable
            more = ""
            if others:
                more = Message.of(
                    ". Other rows with an unusable id: {rows}", rows=listed(list(map(str, others)), "rows")
                )
            raise LinkageError(
                Message.of(
                    "{place}, row {row}: the id {problem}{more}",
                    place=self._where,
                    row=first,
                    problem=self._first_problem,
                    more=more,
                )
            )
        if _look_rounded(self._long_ids):
            raise LinkageError(
                Message.of(
                    "{place}: ids have only zeros after their first {count} digits, as Excel rounds them. Export "
                    "the ids again, as text. If they are correct, both members must put a letter before them",
                    place=self._where,
                    count=EXCEL_DIGITS,
                )
            )

    def notes(self) -> list[str]:
        """What the owner should check."""
        notes = []
        if self._kind in (IdKind.TEXT, IdKind.LOOSE) and self._is_numeric:
            notes.append(
                Message.of(
                    "{column} has numbers but is compared as text, so 7 does not match the peer's 007", column=self.name
                )
            )
        if self._markers:
            rows = listed(list(map(str, self._markers)), "rows")
            notes.append(
                Message.of(
                    "{column} has a marker such as NULL, which counts as blank even as a name, in row {rows}",
                    column=self.name,
                    rows=rows,
                )
            )
        if self._excluded_rows:
            rows = listed(list(map(str, self._excluded_rows)), "rows")
            notes.append(
                Message.of(
                    "{column} has another spelling of an excluded id, which counts as blank, in row {rows}",
                    column=self.name,
                    rows=rows,
                )
            )
        return notes

    def warnings(self) -> list[str]:
        """About the ids that may miss their person, or match another."""
        warnings: list[str] = []
        # Integers differ only in their lengths, which is normal.
        if self._kind is not IdKind.INTEGER and (minority := self.shapes.minority()):
            advice = ""
            if self._kind is IdKind.TEXT:
                advice = Message.note(
                    "linkage-try-loose",
                    ". To ignore case, spaces, punctuation and invisible marks, propose --id COLUMN:loose",
                )
            warning = Message.finding(
                "linkage-minority-shapes",
                "{column} has ids of an unusual shape, which may not match, in {minority}. Correct those that the "
                "other member writes differently{advice}",
                column=self.name,
                minority=minority,
                advice=advice,
            )
            warnings.append(warning)
        if self._merged:
            warning = Message.finding(
                "linkage-merged-ids",
                "as a loose id, {column} merges distinct values into {count:,} of its ids, in rows {rows}. If those "
                "are different persons, link the column as text",
                column=self.name,
                count=len(self._merged),
                rows=listed(list(self._merged.values()), "pairs"),
            )
            warnings.append(warning)
        return warnings

    def _count(self, id_: str, text: str, row: int) -> None:
        if self._kind is not IdKind.DATE:
            self.shapes.add(id_, row)
        if self._kind is IdKind.LOOSE:
            first_text, first_row = self._spellings.setdefault(id_, (text, row))
            if text != first_text:
                self._merged.setdefault(id_, f"{first_row} and {row}")

    def _require_type(self, type_: Any) -> None:
        is_time = pa.types.is_temporal(type_) and not pa.types.is_date(type_)
        if pa.types.is_nested(type_) or pa.types.is_boolean(type_) or (is_time and self._kind is not IdKind.DATE):
            raise LinkageError(
                Message.of(
                    "{place} has type {type}, which cannot be linked as {kind}",
                    place=self._where,
                    type=type_,
                    kind=_names([self._kind]),
                )
            )


def _record_column(redcap: KeyColumns | None, names: Sequence[str], id_columns: Sequence[str]) -> str | None:
    """The column of REDCap's record id. If it is an id column too, it is read under that spelling."""
    if redcap is None or redcap.record is None:
        return None
    return match_names(id_columns, names).get(redcap.record, redcap.record)


def _record_ids(cells: Any) -> list[str | None]:
    texts = id_texts(plain(cells))
    return [text if is_filled else None for text, is_filled in zip(texts, has_value(cells), strict=True)]


def _ids_of_records(
    source: TableSource, by_row: Sequence[str | None], chosen: _Cells, whole: _Cells
) -> list[str | None]:
    """Give each chosen row without an id that of its record, whose parts may be in different rows of the export."""
    if not chosen.records or not whole.records:
        raise LinkageError(
            Message.of(
                "{file} is a REDCap export with rows that have no id, and only the record id can tell whose "
                "they are. Export that too, and name its column record_id",
                file=source.name,
            )
        )
    known = [ids_by_record(whole.records, column) for column in whole.columns]
    filled = []
    for record, id_, number in zip(chosen.records, by_row, chosen.numbers, strict=True):
        parts = [by_record[record] for by_record in known]
        if id_ or not all(parts):
            filled.append(id_)
            continue
        if any(len(values) > 1 for values in parts):
            raise LinkageError(
                Message.of(
                    "{file}, row {row} has no id, and its REDCap record has several: correct that record's ids",
                    file=source.name,
                    row=number,
                )
            )
        filled.append(_join([value for (value,) in parts]))
    return filled


def _open(source: TableSource, columns: Sequence[str], record: str | None, read_as: ReadAs) -> Rows:
    if not columns or len(set(columns)) < len(columns):
        raise LinkageError(Message.of("name at least one id column, and each only once"))
    # As text, a column is not converted to the type that most of its cells have.
    texts = dict.fromkeys([*columns, record] if record else columns, ())
    rows = open_rows(source, columns=list(texts), texts=texts, only=True, read_as=read_as)
    for name in columns:
        if name not in rows.names:
            raise LinkageError(
                Message.of(
                    "{file} has no column {column}: name one of its columns as the id", file=source.name, column=name
                )
            )
    if rows.broken is not None:
        raise LinkageError(
            Message.of(
                "{file}, row {row} cannot be read ({reason}): fix or delete it",
                file=source.name,
                row=rows.broken.row,
                reason=rows.broken.reason,
            )
        )
    return rows


def _missing_codes(column: str, kind: IdKind, read_as: ReadAs) -> set[str]:
    """The declared codes in normal form, so that 1900-01-01 also covers a timestamp of that day."""
    # The table's reader has already removed a code that is not of the column's kind.
    return normal_forms((code for name, code in read_as.missing if match_names([name], [column])), kind, read_as)


def _join(cells: Sequence[str | None]) -> str | None:
    """The terms fix the number of columns, so a single cell needs no delimiters."""
    if None in cells:
        return None
    return cells[0] if len(cells) == 1 else json.dumps(cells, ensure_ascii=False, separators=(",", ":"))


def _look_rounded(ids: Collection[str]) -> bool:
    """Whether too many of these digit strings have only zeros after the digits that Excel keeps."""
    tails = [tail for id_ in ids if (tail := id_.lstrip("0")[EXCEL_DIGITS:])]
    observed = sum(not tail.strip("0") for tail in tails)
    expected = sum(0.1 ** min(len(tail), EXCEL_DIGITS) for tail in tails)
    if observed <= _EXCESS_MIN * expected:
        return False
    log_chance = observed * (1 + math.log(expected / observed)) - expected  # Chernoff's bound
    return log_chance < math.log(_CHANCE_MAX)


def _summarize(source: TableSource, by_row: list[str | None], cells: _Cells) -> IdSummary:
    notes = cells.notes
    counts = Counter(by_row)
    missing = counts.pop(None, 0)
    if not counts:
        raise LinkageError(
            Message.of("no row of {file} has an id: choose other columns, or another data set", file=source.name)
        )
    if len(counts) > IDS_MAX:
        raise LinkageError(
            Message.of("{file} has more than {limit:,} ids: link it in parts", file=source.name, limit=IDS_MAX)
        )
    ((commonest, rows),) = counts.most_common(1)
    if rows > 1:
        notes = [
            *notes,
            Message.of(
                "Rows with the same id count as one person. The most frequent id is in {rows:,} rows, first "
                "in row {row}. Declare a placeholder with --read-as missing=COLUMN=CODE",
                rows=rows,
                row=cells.numbers[by_row.index(commonest)],
            ),
        ]
    repeated = len(by_row) - missing - len(counts)
    return IdSummary(
        rows=len(by_row),
        ids=len(counts),
        missing=missing,
        repeated=repeated,
        notes=(*notes, *cells.warnings),
        shapes=cells.shapes,
    )


def _names(kinds: Sequence[IdKind]) -> str:
    return ", ".join(kind.name.lower() for kind in kinds)
