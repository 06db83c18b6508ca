"""Joins two tables on a column of ids. Messages quote no cell, because one table may be another member's."""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from decimal import Decimal
from typing import Any, Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from node.base.messages import Message
from node.tables.cache import caching_reads
from node.tables.errors import TableError
from node.tables.ids import id_column, row_ids
from node.tables.matcher import id_key
from node.tables.matching import match_names
from node.tables.raw import listed
from node.tables.read_as import ReadAs
from node.tables.reading import column_names, open_rows
from node.tables.redcap import ids_by_record, key_columns
from node.tables.retyped_ids import changes_ids, reads_as
from node.tables.similar_ids import rough_keys
from node.tables.sources import TableSource
from node.tables.typed import plain, with_lossless_types

_Groups = NDArray[np.int32]
"""For each row, the number that stands for its id in both tables."""
_NO_ID: Final = 0
"""The number of a row that has no id, or that is left out."""
_ORDERED: Final = (pa.types.is_integer, pa.types.is_floating, pa.types.is_decimal, pa.types.is_temporal)


@dataclass(frozen=True, slots=True)
class Side:
    """One table of a join, in memory."""

    name: str
    table: Any
    """A `pyarrow.Table`."""
    key: str
    ids: Any
    """See `id_column`."""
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

    def shares_an_id(self, other: Side) -> bool:
        """Whether both tables have an id in the same spelling."""
        return bool(pc.any(pc.is_in(self.ids, value_set=other.ids, skip_nulls=True)).as_py())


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


@caching_reads(keeps_all_rows=True)
def read_side(source: TableSource, name: str, key: str, read_as: ReadAs) -> Side:
    """Read a table. Raises `TableError`."""
    ids = id_column(source, key, read_as)
    side = _read(source, name, key, ids, read_as)
    if len(ids) != side.table.num_rows:
        raise TableError(
            Message.of("cannot tell which lines of {name} are rows. Remove its totals and footnotes", name=name)
        )
    return _with_ids_of_records(side, source, read_as)


@caching_reads(keeps_all_rows=True)
def read_columns(source: TableSource, read_as: ReadAs) -> tuple[dict[str, Any], tuple[str, ...]]:
    """All columns as a join would store them, and the names of those with value labels. Raises `TableError`."""
    side = _read(source, source.name, "", pa.array([], pa.large_string()), read_as)
    rows = pa.array(np.arange(side.table.num_rows))
    return {name: side.take(name, rows) for name in side.table.column_names}, side.labelled


def join(first: Side, second: Side, choice: Choice | None = None, *, is_left: bool = False) -> Join:
    """Raises `TableError` for a many-to-many join, and if an inner join has no row.

    A left join also keeps the first table's rows without a match, with missing values in the second's columns.
    """
    notes: list[str] = []
    groups, count = _numbered(first.ids, second.ids, notes)
    is_shared = (_sizes(groups[0], count) > 0) & (_sizes(groups[1], count) > 0)
    if not is_shared.any():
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
    first_unmatched, second_unmatched = (int(np.count_nonzero(~is_shared[own])) for own in groups)
    for at in (1,) if is_left else (0, 1):
        groups[at] = np.where(is_shared[groups[at]], groups[at], _NO_ID)
    if choice is not None:
        for at in _sides_to_reduce((first, second), groups, choice, notes):
            groups[at] = _choose((first, second)[at], groups[at], choice, notes, keeps_ids=is_left and at == 0)
    repeated = [np.count_nonzero(is_shared & (_sizes(own, count) > 1)) for own in groups]
    if all(repeated):
        raise TableError(
            Message.error(
                "join-many-to-many",
                "the join is many-to-many: {count:,} of the ids repeat in {name}, and {other_count:,} in {other}. "
                "Keep one row for each id with {--first COLUMN} or {--last COLUMN}, or remove the duplicates",
                count=int(repeated[0]),
                name=first.name,
                other_count=int(repeated[1]),
                other=second.name,
            )
        )
    first_rows, second_rows = _pairs(first, groups[0], groups[1], is_left=is_left)
    if not len(first_rows):
        raise TableError(
            Message.error(
                "join-no-values", "no matching row has a value in the column of {--first} or {--last}: choose another"
            )
        )
    names = _names(first, second, notes)
    columns = {name: first.take(name, first_rows) for name in first.table.column_names}
    columns |= {new: second.take(name, second_rows) for name, new in names[1].items() if name != second.key}
    return Join(pa.table(columns), names, (first_unmatched, second_unmatched), tuple(notes))


def _read(source: TableSource, name: str, key: str, ids: Any, read_as: ReadAs) -> Side:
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


def _pairs(first: Side, own: _Groups, others: _Groups, *, is_left: bool) -> tuple[Any, Any]:
    """The positions in both tables of the joined rows."""
    is_kept = own != _NO_ID
    if is_left:
        is_kept |= first.ids.is_null().to_numpy(zero_copy_only=False)
    rows, other_rows = np.flatnonzero(is_kept), np.flatnonzero(others != _NO_ID)
    left = pa.table({"id": own[rows], "first": rows})
    right = pa.table({"id": others[other_rows], "second": other_rows})
    pairs = left.join(right, "id", join_type="left outer" if is_left else "inner", use_threads=False)
    pairs = pairs.sort_by([("first", "ascending"), ("second", "ascending")])
    return pairs["first"].combine_chunks(), pairs["second"].combine_chunks()


def _with_ids_of_records(side: Side, source: TableSource, read_as: ReadAs) -> Side:
    """REDCap fills a field in only one of a record's rows. The others get its id, so opt-outs find them too."""
    keys = key_columns(column_names(source, read_as))
    if keys is None or not side.ids.null_count:
        return side
    if keys.record is None:
        raise TableError(
            Message.of(
                "{name} is a REDCap export with rows that have no {column}, and only the record id can tell whose "
                "they are. Export that too, and name its column record_id",
                name=side.name,
                column=side.key,
            )
        )
    # A record's id may be in a row that was not chosen.
    every_row = replace(read_as, form=None, event=None)
    all_ids = row_ids(source, side.key, every_row)
    known = ids_by_record(row_ids(source, keys.record, every_row), all_ids)
    ids = []
    for record, id_ in zip(row_ids(source, keys.record, read_as), side.ids.to_pylist(), strict=True):
        if id_ is None and len(known[record]) > 1:
            raise TableError(
                Message.of(
                    "{name} has a row without {column} whose REDCap record has several: correct that record's ids",
                    name=side.name,
                    column=side.key,
                )
            )
        ids.append(id_ or min(known[record], default=None))
    filled = side.ids.null_count - ids.count(None)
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
    return replace(side, table=table, ids=pa.array(ids, pa.large_string()), notes=(*side.notes, note))


def _originals(source: TableSource, read_as: ReadAs, standard: Any, converted: Any) -> dict[str, tuple[Any, Any]]:
    """See `Side.originals`. `standard` has the columns that the file stores as text."""
    names = standard.column_names
    if not names:
        return {}
    rows = open_rows(source, columns=names, texts=dict.fromkeys(names, ()), only=True, read_as=read_as)
    written = pa.Table.from_batches([batch.cells for batch in rows.batches])
    originals = {}
    for name in names:
        is_rewritten = not written[name].equals(standard[name])
        if not is_rewritten and converted[name].equals(standard[name]):
            continue
        texts = cells = standard[name].combine_chunks()
        if is_rewritten:
            texts = pc.if_else(cells.is_valid(), written[name].combine_chunks(), cells)
        values = converted[name].combine_chunks()
        if not texts.equals(values) and changes_ids(texts, values):
            originals[name] = texts, cells
    return originals


def _numbered(first: Any, second: Any, notes: list[str]) -> tuple[list[_Groups], int]:
    """The groups of both tables' ids, and how many numbers there are, including `_NO_ID`."""
    encoded = pa.concat_arrays([first, second]).dictionary_encode()
    spellings = pa.concat_arrays([pa.array([""], first.type), encoded.dictionary])
    own, others = np.split(encoded.indices.fill_null(-1).to_numpy() + 1, [len(first)])
    numbers = np.arange(len(spellings), dtype=np.int32)
    if respelled := _respelled(spellings, _sizes(own, len(numbers)) > 0, _sizes(others, len(numbers)) > 0):
        numbers[list(respelled)] = list(respelled.values())
        notes.append(
            Message.finding(
                "join-adjusted",
                "{count:,} of the ids match with another spelling, such as leading zeros or capitals",
                count=len(respelled),
            )
        )
    return [own, numbers[others]], len(numbers)


def _respelled(spellings: Any, in_first: NDArray[np.bool_], in_second: NDArray[np.bool_]) -> dict[int, int]:
    """For each id of the second table that the first spells differently, that number.

    7 matches 007, unless either table has both.
    """
    only_first, only_second = in_first & ~in_second, in_second & ~in_first
    if not (only_first.any() and only_second.any()):
        return {}
    rough = rough_keys(spellings).dictionary_encode().indices.to_numpy()
    is_candidate = np.isin(rough, rough[only_first]) & np.isin(rough, rough[only_second])
    theirs = _only_spellings(spellings, np.flatnonzero(is_candidate & in_first))
    own = _only_spellings(spellings, np.flatnonzero(is_candidate & in_second))
    return {number: theirs[key] for key, number in own.items() if theirs.get(key, number) != number}


def _only_spellings(spellings: Any, numbers: NDArray[np.intp]) -> dict[Decimal | str, int]:
    keys = list(map(id_key, spellings.take(numbers).to_pylist()))
    counts = Counter(keys)
    return {key: number for key, number in zip(keys, numbers.tolist(), strict=True) if counts[key] == 1}


def _sizes(groups: _Groups, count: int = 0) -> NDArray[np.intp]:
    """How many rows each id has."""
    return np.bincount(groups[groups != _NO_ID], minlength=count)


def _sides_to_reduce(sides: Sequence[Side], groups: Sequence[_Groups], choice: Choice, notes: list[str]) -> list[int]:
    """The tables that have the column and repeated ids."""
    having = [at for at, side in enumerate(sides) if match_names([choice.column], side.table.column_names)]
    if not having:
        raise TableError(
            Message.error(
                "join-no-column",
                "neither table has a column {column}: name the one with the visits' dates or numbers",
                column=choice.column,
            )
        )
    repeating = [at for at, own in enumerate(groups) if (_sizes(own) > 1).any()]
    if not repeating:
        return having[-1:]
    reduced = [at for at in repeating if at in having]
    for name in (sides[at].name for at in repeating if at not in having):
        if not reduced:
            raise TableError(
                Message.error(
                    "join-other-column",
                    "the ids repeat in {name}, which has no column {column}: name one of its columns",
                    name=name,
                    column=choice.column,
                )
            )
        notes.append(
            Message.finding(
                "join-adjusted",
                "{name} has no column {column}, so it keeps all rows of each id",
                name=name,
                column=choice.column,
            )
        )
    return reduced


def _choose(side: Side, groups: _Groups, choice: Choice, notes: list[str], *, keeps_ids: bool) -> _Groups:
    """With `keeps_ids`, an id keeps a row even if none of its rows has a value."""
    name = next(iter(match_names([choice.column], side.table.column_names)))
    cells = plain(side.table[name].combine_chunks())
    if not any(is_type(cells.type) for is_type in _ORDERED):
        raise TableError(
            Message.error(
                "join-unordered",
                "column {column} of {name} has text, which has no order: name one with dates or numbers",
                column=name,
                name=side.name,
            )
        )
    rows = np.flatnonzero(groups != _NO_ID)
    is_missing = pc.is_null(cells, nan_is_null=True).to_numpy(zero_copy_only=False)
    ranks = np.where(is_missing, 0, pc.rank(cells, tiebreaker="dense").to_numpy().astype(np.int64))
    sign = -1 if choice.is_last else 1
    # This sorts by id, and puts each id's best row first.
    rows = rows[np.lexsort((sign * rows, sign * ranks[rows], is_missing[rows], groups[rows]))]
    best = rows[np.diff(groups[rows], prepend=_NO_ID) != 0]
    kept = best if keeps_ids else best[~is_missing[best]]
    chosen = np.full_like(groups, _NO_ID)
    chosen[kept] = groups[kept]
    best_ranks = np.zeros(groups.max(initial=_NO_ID) + 1, np.int64)
    best_ranks[groups[best]] = ranks[best]
    is_as_good = ~is_missing & (ranks == best_ranks[groups])
    ties = np.count_nonzero(_sizes(groups[is_as_good]) > 1)
    undated = np.count_nonzero(is_missing[rows])
    which = Message.of("last") if choice.is_last else Message.of("first")
    if undated:
        lost = len(best) - len(kept)
        notes.append(
            Message.finding(
                "join-adjusted",
                "{column} is missing in {count:,} of the matching rows. Ids left out for having no other: {lost:,}",
                column=name,
                count=int(undated),
                lost=lost,
            )
        )
    if ties:
        notes.append(
            Message.finding(
                "join-adjusted",
                "for {count:,} of the ids, several rows have the {which} {column}. The {which} in the table is kept",
                count=int(ties),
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
    renamed = [
        Message.of("{column} is {new_name}", column=name, new_name=new)
        for name, new in names.items()
        if name not in (new, second.key)
    ]
    if renamed:
        notes.append(
            Message.finding(
                "join-adjusted",
                "both tables have some columns, so of {name}, {renamed}",
                name=second.name,
                renamed=listed(renamed),
            )
        )
    return {name: name for name in own}, names
