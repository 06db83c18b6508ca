"""Finds the column that identifies persons, in a table with several rows per person, and spells its ids.

Only its name, or REDCap's layout, can tell `patient_id` from `hospital_id` or `product_id`: their values look alike. A
column that is suspected for its values gets a warning, but never becomes a job's unit by itself.
"""

import math
import re
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from decimal import Decimal
from typing import Any, Final

import pyarrow as pa
import pyarrow.compute as pc

from node.base.column_names import ID_PATTERN, is_named_as_subject_id, named_like_person_ids
from node.base.messages import Message
from node.tables.layout import is_na
from node.tables.matcher import stored_forms
from node.tables.matching import name_words
from node.tables.raw import Batch
from node.tables.read_as import AUTO_DETECT, ReadAs, parse_number
from node.tables.reading import column_names, open_rows
from node.tables.redcap import key_columns
from node.tables.repeating_ids import columns_to_examine, find_repeating_id
from node.tables.rows import Rows
from node.tables.sources import TableSource
from node.tables.typed import as_text, plain

PERSONS_MIN: Final = 10
"""With fewer values, a column such as `id` or `subject` more likely holds sites or topics."""
SAMPLE_ROWS: Final = 100_000
"""How many rows are searched for ids with other names."""

EXACT_ID_MAX: Final = {pa.float16(): 2**11, pa.float32(): 2**24, pa.float64(): 2**53}
"""From here on, neighbouring integers share one value, which would merge persons."""
_EXPONENT_FORM_MAX: Final = 10**11
"""R writes the id 100000 as 1e+05. From here on, Excel uses that form too, and drops digits."""
_EXPONENT_FORM: Final = re.compile(r"-?[0-9](\.[0-9]+)?[eE]\+[0-9]{1,3}")
_WHOLE_NUMBER: Final = re.compile(r"(-?[0-9]+)\.0+")
_MISSING: Final = Message.of("the id is missing, so the row's person is unknown; fill it in, or remove the row")
_ROUNDED: Final = Message.of(
    "the id is a floating-point number that may have lost digits; export the ids as integers or text"
)


@dataclass(frozen=True, slots=True)
class PersonColumn:
    """A column of person ids, of which some repeat."""

    name: str
    persons: int
    rows: int
    """The rows that have an id."""
    missing: int
    """The rows that have none."""
    is_guess: bool = False
    """Whether the ids may be of something else than persons."""
    is_trait: bool = False
    """Whether it has no ids, but a value such as an age. `persons` then counts the runs of equal values."""


def find_person_column(
    source: TableSource, read_as: ReadAs = AUTO_DETECT, *, any_name: bool = False
) -> PersonColumn | None:
    """Like `person_column_in`, without loading the table. Raises `TableError`.

    With `any_name`, it falls back on `suspected_person_column`.
    """
    names = column_names(source, read_as)
    known = None
    if candidates := _candidates(names):
        known = _person_ids(_load(_open(source, candidates, read_as).batches), names)
    if known and known.persons < known.rows:
        return known
    if not any_name or _rules_out_others(known):
        return None
    rows = _open(source, columns_to_examine(names), read_as)
    sample = _load(_first_rows(rows.batches))
    name = find_repeating_id(sample)
    return None if name is None else replace(count_ids(name, _load(rows.reread([name]))), is_guess=True)


def suspected_person_column(table: Any) -> PersonColumn | None:
    """A column of a `pyarrow.Table` that may hold repeating ids, whatever its name."""
    if _rules_out_others(_person_ids(table, table.column_names)):
        return None
    name = find_repeating_id(table.slice(0, SAMPLE_ROWS))
    return None if name is None else replace(count_ids(name, table), is_guess=True)


def person_column_in(table: Any) -> PersonColumn | None:
    """The person ids of a `pyarrow.Table`; None if it has none, or only one row per person."""
    column = _person_ids(table, table.column_names)
    return column if column and column.persons < column.rows else None


def person_id_in(table: Any) -> str | None:
    """The name of a table's column of person ids, whether or not they repeat."""
    column = _person_ids(table, table.column_names)
    return None if column is None else column.name


def unprotected_persons(column: PersonColumn, setting: str) -> str:
    """Stops the approval of a private job or study that has no unit. `setting` would give it one."""
    return Message.finding(
        "persons-unprotected",
        "ε protects one row, not one person, but {column} has only {persons:,} ids in {rows:,} rows. If they identify "
        "persons, use a table with one row per person, or ask for a new proposal with: {setting}",
        column=column.name,
        persons=column.persons,
        rows=column.rows,
        setting=setting,
    )


def canonical_id(value: Any, exact_max: int) -> str:
    """Return one text for every way of storing an id, such as 12, 12.0 and "12". Raises `ValueError`."""
    if isinstance(value, float) and abs(value) >= exact_max:
        raise ValueError(_ROUNDED)
    text = value.hex() if isinstance(value, bytes) else f"{value:f}" if isinstance(value, Decimal) else str(value)
    if value is None or not text or is_na(text):
        raise ValueError(_MISSING)
    if _EXPONENT_FORM.fullmatch(text):
        if abs(number := Decimal(text)) >= _EXPONENT_FORM_MAX:
            raise ValueError(_ROUNDED)
        text = f"{number:f}"
    text = whole[1] if (whole := _WHOLE_NUMBER.fullmatch(text)) else text
    return "0" if text == "-0" else text


def may_have_ids(cells: Any, ids: Collection[str]) -> Any:
    """For the output of `plain`, at least the cells whose `cell_texts` have one of these `canonical_id`s."""
    if pa.types.is_floating(cells.type):
        numbers = [number for id_ in ids if (number := parse_number(id_)) is not None]
        forms = [form for number in numbers for form in stored_forms(number, pa.float32())]
        is_listed = pc.is_in(cells, value_set=pa.array([-0.0, -math.inf, math.inf, *forms], cells.type))
        return cells.filter(is_listed)
    if not (pa.types.is_string(cells.type) or pa.types.is_integer(cells.type)):
        return cells
    texts = as_text(cells)
    is_respelled = pc.match_substring_regex(texts, f"^(?:{_WHOLE_NUMBER.pattern}|{_EXPONENT_FORM.pattern}|-0)$")
    return cells.filter(pc.or_(pc.is_in(texts, value_set=pa.array(list(ids), pa.string())), is_respelled))


def _open(source: TableSource, names: Sequence[str], read_as: ReadAs) -> Rows:
    texts = dict.fromkeys(names, ())
    return open_rows(source, columns=names, texts=texts, only=True, for_analysis=True, read_as=read_as)


def _load(batches: Iterable[Batch]) -> Any:
    return pa.Table.from_batches([batch.cells for batch in batches])


def _first_rows(batches: Iterable[Batch]) -> Iterator[Batch]:
    count = 0
    for batch in batches:
        if count < SAMPLE_ROWS:
            yield batch
        count += len(batch.rows)


def _record_column(names: Sequence[str]) -> str | None:
    keys = key_columns(names)
    return None if keys is None else keys.record


def _candidates(names: Sequence[str]) -> list[str]:
    """The columns that may be known to hold person ids, the likeliest first."""
    record = _record_column(names)
    named = named_like_person_ids(names)
    # A person may have several records, but a field such as `mrn` is filled in only one of a record's rows.
    return named if record is None else [record, *(name for name in named if name != record)]


def _person_ids(table: Any, names: Sequence[str]) -> PersonColumn | None:
    """`names` are those of all columns, of which `table` has at least the candidates."""
    record, unique = _record_column(names), None
    for name in _candidates(names):
        if name not in table.column_names:
            continue
        column = count_ids(name, table)
        if name == record and column.persons == column.rows:
            unique = column
        elif name == record or _are_ids(name, _ids(name, table), column.persons):
            return unique if unique and not is_named_as_subject_id(name) else column
    return unique


def _rules_out_others(known: PersonColumn | None) -> bool:
    """Whether each row has its own person. A unique `id` may only number the rows."""
    return known is not None and known.persons > known.missing and is_named_as_subject_id(known.name)


def _ids(name: str, table: Any) -> Any:
    return as_text(plain(table[name].combine_chunks())).drop_null()


def count_ids(name: str, table: Any) -> PersonColumn:
    """Count the ids in a column of a `pyarrow.Table`."""
    ids = _ids(name, table)
    return PersonColumn(name, pc.count_distinct(ids).as_py(), len(ids), table.num_rows - len(ids))


def _are_ids(name: str, ids: Any, persons: int) -> bool:
    words = "".join(name_words(name))
    if re.fullmatch(f".+{ID_PATTERN}|{ID_PATTERN}.+|.*(mrn|ssn)", words) and words not in ("pid", "eid"):
        return persons > 2
    # A column `customer` may also hold kinds of customers, which are words, or a measurement.
    has_digits = pc.mean(pc.match_substring_regex(ids, "[0-9]")).as_py() or 0
    has_fractions = pc.any(pc.match_substring_regex(ids, r"^-?[0-9]*\.[0-9]*[1-9]")).as_py()
    return persons >= PERSONS_MIN and has_digits > 0.5 and not has_fractions
