"""Joins two tables on a column of ids. Messages quote no cell, because one table may be another member's."""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from decimal import Decimal
from typing import Any, Final

import pyarrow as pa
import pyarrow.compute as pc

from node.base.messages import Message
from node.tables.errors import TableError
from node.tables.ids import row_ids
from node.tables.matcher import id_key
from node.tables.matching import match_names
from node.tables.raw import listed
from node.tables.read_as import ReadAs
from node.tables.reading import column_names, open_rows
from node.tables.redcap import ids_by_record, key_columns
from node.tables.retyped_ids import changes_ids, reads_as
from node.tables.sources import TableSource
from node.tables.typed import plain, with_lossless_types

_ORDERED: Final = (pa.types.is_integer, pa.types.is_floating, pa.types.is_decimal, pa.types.is_temporal)


@dataclass(frozen=True, slots=True)
class Side:
    """One table of a join, in memory."""

    name: str
    table: Any
    """A `pyarrow.Table`."""
    key: str
    ids: Sequence[str | None]
    """Each row's id, or None if it has none."""
    labelled: tuple[str, ...]
    """The columns whose cells are value labels."""
    notes: tuple[str, ...]
    originals: Mapping[str, tuple[Any, Any]]
    """The text and the standard form of each column whose conversion would change an id."""

    def take(self, name: str, rows: Any) -> Any:
        """Some cells of a column. They keep their text, unless only the other rows or a hint tell how to read it."""
        if name in self.originals:
            texts, standard = (cells.take(rows) for cells in self.originals[name])
            if reads_as(texts, standard):
                return texts
        return self.table[name].take(rows)


@dataclass(frozen=True, slots=True)
class Choice:
    """Keeps one row for each id: the one with the smallest or the largest value of a column."""

    column: str
    is_last: bool


@dataclass(frozen=True, slots=True)
class Join:
    """The joined rows, in the order of the first table, and then of the second."""

    table: Any
    names: tuple[Mapping[str, str], Mapping[str, str]]
    """For each side, the joined table's name for each column."""
    unmatched: tuple[int, int]
    """For each side, its rows whose id is missing or is not in the other."""
    notes: tuple[str, ...]


def read_side(source: TableSource, name: str, key: str, read_as: ReadAs) -> Side:
    """Read a table. Raises `TableError`."""
    ids = row_ids(source, key, read_as)
    side = _read(source, name, key, ids, read_as)
    if len(ids) != side.table.num_rows:
        raise TableError(f"cannot tell which lines of {name} are rows. Remove its totals and footnotes")
    return _with_ids_of_records(side, source, read_as)


def read_columns(source: TableSource, read_as: ReadAs) -> tuple[dict[str, Any], tuple[str, ...]]:
    """All columns as a join would store them, and the names of those with value labels. Raises `TableError`."""
    side = _read(source, source.name, "", (), read_as)
    rows = pa.array(range(side.table.num_rows), pa.int64())
    return {name: side.take(name, rows) for name in side.table.column_names}, side.labelled


def join(first: Side, second: Side, choice: Choice | None = None, *, is_left: bool = False) -> Join:
    """Raises `TableError` for a many-to-many join, and if an inner join has no row.

    A left join also keeps the first table's rows without a match, with missing values in the second's columns.
    """
    notes: list[str] = []
    second_ids = _respelled(second.ids, first.ids, notes)
    groups = [_rows_by_id(first.ids), _rows_by_id(second_ids)]
    shared = groups[0].keys() & groups[1].keys()
    if not shared:
        problem = Message.of(
            "no id in {key} of {name} is in {other_key} of {other}: check {--on}",
            key=first.key,
            name=first.name,
            other_key=second.key,
            other=second.name,
        )
        if not is_left:
            raise TableError(problem)
        notes.append(Message.finding("join-no-match", "{problem}", problem=problem))
    first_unmatched, second_unmatched = (sum(id_ not in shared for id_ in ids) for ids in (first.ids, second_ids))
    for at in (1,) if is_left else (0, 1):
        groups[at] = {id_: rows for id_, rows in groups[at].items() if id_ in shared}
    if choice is not None:
        for at in _sides_to_reduce((first, second), groups, choice, notes):
            groups[at] = _choose((first, second)[at], groups[at], choice, notes, keeps_ids=is_left and at == 0)
    repeated = [sum(len(rows) > 1 for id_, rows in own.items() if id_ in shared) for own in groups]
    if all(repeated):
        raise TableError(
            f"the join is many-to-many: {repeated[0]:,} of the ids repeat in {first.name}, and {repeated[1]:,} in "
            f"{second.name}. Keep one row for each id with --first COLUMN or --last COLUMN, or remove the duplicates"
        )
    pairs = _pairs(first, groups[0], groups[1], is_left=is_left)
    if not pairs:
        raise TableError("no matching row has a value in the column of --first or --last: choose another")
    first_rows, second_rows = (pa.array(rows, pa.int64()) for rows in zip(*pairs, strict=True))
    names = _names(first, second, notes)
    columns = {name: first.take(name, first_rows) for name in first.table.column_names}
    columns |= {new: second.take(name, second_rows) for name, new in names[1].items() if name != second.key}
    return Join(pa.table(columns), names, (first_unmatched, second_unmatched), tuple(notes))


def _read(source: TableSource, name: str, key: str, ids: Sequence[str | None], read_as: ReadAs) -> Side:
    keys = [key] if key else []
    rows = open_rows(source, columns=keys, texts=dict.fromkeys(keys, ()), read_as=read_as)
    cells = pa.Table.from_batches([batch.cells for batch in rows.batches])
    table = with_lossless_types(cells, rows.types, has_zones=True)
    if key:
        # As a number, 007 would become another person's id.
        table = table.set_column(table.column_names.index(key), key, cells[key])
    parsed = [field.name for field in cells.schema if field.type == pa.string() and field.name not in rows.value_labels]
    originals = _originals(source, read_as, cells.select(parsed), table)
    return Side(name, table, key, ids, tuple(rows.value_labels), rows.notes, originals)


def _pairs(
    first: Side, own: Mapping[str, list[int]], others: Mapping[str, list[int]], *, is_left: bool
) -> list[tuple[int, int | None]]:
    """The positions in both tables of each joined row."""
    chosen = {row for rows in own.values() for row in rows}
    pairs: list[tuple[int, int | None]] = []
    for row, id_ in enumerate(first.ids):
        if id_ is not None and row not in chosen:
            continue
        if id_ is not None and id_ in others:
            pairs.extend((row, other) for other in others[id_])
        elif is_left:
            pairs.append((row, None))
    return pairs


def _with_ids_of_records(side: Side, source: TableSource, read_as: ReadAs) -> Side:
    """REDCap fills a field in only one of a record's rows. The others get its id, so opt-outs find them too."""
    keys = key_columns(column_names(source, read_as))
    if keys is None or None not in side.ids:
        return side
    if keys.record is None:
        raise TableError(
            f"{side.name} is a REDCap export with rows that have no {side.key}, and only the record id can tell whose "
            "they are. Export that too, and name its column record_id"
        )
    # A record's id may be in a row that was not chosen.
    every_row = replace(read_as, form=None, event=None)
    all_ids = row_ids(source, side.key, every_row)
    known = ids_by_record(row_ids(source, keys.record, every_row), all_ids)
    ids = []
    for record, id_ in zip(row_ids(source, keys.record, read_as), side.ids, strict=True):
        if id_ is None and len(known[record]) > 1:
            raise TableError(
                f"{side.name} has a row without {side.key} whose REDCap record has several: correct that record's ids"
            )
        ids.append(id_ or min(known[record], default=None))
    filled = side.ids.count(None) - ids.count(None)
    if not filled:
        return side
    rows = open_rows(source, columns=[side.key], texts={side.key: ()}, only=True, read_as=every_row)
    cells = pa.chunked_array([batch.cells[side.key] for batch in rows.batches])
    position = {id_: row for row, id_ in enumerate(all_ids)}
    cells = cells.take([position[id_] for id_ in ids])
    table = side.table.set_column(side.table.column_names.index(side.key), side.key, cells)
    note = Message.finding(
        "join-adjusted",
        "{count:,} of the rows have no {column}, and get that of their REDCap record",
        count=filled,
        column=side.key,
    )
    return replace(side, table=table, ids=ids, notes=(*side.notes, note))


def _originals(source: TableSource, read_as: ReadAs, standard: Any, converted: Any) -> dict[str, tuple[Any, Any]]:
    """See `Side.originals`. `standard` has the columns that the file stores as text."""
    names = standard.column_names
    if not names:
        return {}
    rows = open_rows(source, columns=names, texts=dict.fromkeys(names, ()), only=True, read_as=read_as)
    written = pa.Table.from_batches([batch.cells for batch in rows.batches])
    originals = {}
    for name in names:
        cells = standard[name].combine_chunks()
        texts = pc.if_else(cells.is_valid(), written[name].combine_chunks(), cells)
        values = converted[name].combine_chunks()
        if not texts.equals(values) and changes_ids(texts, values):
            originals[name] = texts, cells
    return originals


def _respelled(ids: Sequence[str | None], others: Sequence[str | None], notes: list[str]) -> list[str | None]:
    """The ids as the other table spells them. 7 matches 007, unless either table has both."""
    own, theirs = _only_spellings(ids), _only_spellings(others)
    spellings = {text: theirs[key] for key, text in own.items() if theirs.get(key, text) != text}
    if spellings:
        notes.append(
            Message.finding(
                "join-adjusted",
                "{count:,} of the ids match with another spelling, such as leading zeros or capitals",
                count=len(spellings),
            )
        )
    return [None if id_ is None else spellings.get(id_, id_) for id_ in ids]


def _only_spellings(ids: Iterable[str | None]) -> dict[Decimal | str, str]:
    keys = {text: id_key(text) for text in set(ids) if text is not None}
    counts = Counter(keys.values())
    return {key: text for text, key in keys.items() if counts[key] == 1}


def _rows_by_id(ids: Iterable[str | None]) -> dict[str, list[int]]:
    groups: dict[str, list[int]] = {}
    for row, id_ in enumerate(ids):
        if id_ is not None:
            groups.setdefault(id_, []).append(row)
    return groups


def _sides_to_reduce(
    sides: Sequence[Side], groups: Sequence[Mapping[str, list[int]]], choice: Choice, notes: list[str]
) -> list[int]:
    """The tables that have the column and repeated ids."""
    having = [at for at, side in enumerate(sides) if match_names([choice.column], side.table.column_names)]
    if not having:
        raise TableError(f"neither table has a column {choice.column}: name the one with the visits' dates or numbers")
    repeating = [at for at, own in enumerate(groups) if any(len(rows) > 1 for rows in own.values())]
    if not repeating:
        return having[-1:]
    reduced = [at for at in repeating if at in having]
    for name in (sides[at].name for at in repeating if at not in having):
        if not reduced:
            raise TableError(f"the ids repeat in {name}, which has no column {choice.column}: name one of its columns")
        notes.append(
            Message.finding(
                "join-adjusted",
                "{name} has no column {column}, so it keeps all rows of each id",
                name=name,
                column=choice.column,
            )
        )
    return reduced


def _choose(
    side: Side, groups: Mapping[str, list[int]], choice: Choice, notes: list[str], *, keeps_ids: bool
) -> dict[str, list[int]]:
    """With `keeps_ids`, an id keeps a row even if none of its rows has a value."""
    name = next(iter(match_names([choice.column], side.table.column_names)))
    cells = plain(side.table[name].combine_chunks())
    if not any(is_type(cells.type) for is_type in _ORDERED):
        raise TableError(f"column {name} of {side.name} has text, which has no order: name one with dates or numbers")
    ranks = pc.rank(cells, tiebreaker="dense").to_pylist()
    is_missing = pc.is_null(cells, nan_is_null=True).to_pylist()
    pick = max if choice.is_last else min
    chosen = {}
    ties = undated = 0
    for id_, rows in groups.items():
        dated = [(ranks[row], row) for row in rows if not is_missing[row]]
        undated += len(rows) - len(dated)
        if dated:
            rank, row = pick(dated)
            chosen[id_] = [row]
            ties += sum(other == rank for other, _ in dated) > 1
        elif keeps_ids:
            chosen[id_] = [pick(rows)]
    which = "last" if choice.is_last else "first"
    if undated:
        lost = len(groups) - len(chosen)
        notes.append(
            Message.finding(
                "join-adjusted",
                "{column} is missing in {count:,} of the matching rows. Ids left out for having no other: {lost:,}",
                column=name,
                count=undated,
                lost=lost,
            )
        )
    if ties:
        notes.append(
            Message.finding(
                "join-adjusted",
                "for {count:,} of the ids, several rows have the {which} {column}. The {which} in the table is kept",
                count=ties,
                which=which,
                column=name,
            )
        )
    return chosen


def _names(first: Side, second: Side, notes: list[str]) -> tuple[dict[str, str], dict[str, str]]:
    """A column of the second table gets its table's name as a suffix if a job could take it for one of the first."""
    own = first.table.column_names
    taken = [*own, *second.table.column_names]
    names = {}
    for name in second.table.column_names:
        new = first.key if name == second.key else name
        if name != second.key and match_names([name], own):
            while match_names([new], taken):
                new += f"_{second.name.rpartition('/')[2]}"
            taken.append(new)
        names[name] = new
    if renamed := [f"{name} is {new}" for name, new in names.items() if new != name and name != second.key]:
        notes.append(
            Message.finding(
                "join-adjusted",
                "both tables have some columns, so of {name}, {renamed}",
                name=second.name,
                renamed=listed(renamed),
            )
        )
    return {name: name for name in own}, names
