"""Finds the column that identifies persons, in a table with several rows per person, and spells its ids.

Only its name can tell `patient_id` from `hospital_id` or `product_id`: their values look alike.
"""

import re
from dataclasses import dataclass
from decimal import Decimal
from typing import Any, Final

import pyarrow as pa
import pyarrow.compute as pc

from node.base.column_names import ID_PATTERN, named_like_person_ids
from node.tables.layout import is_na
from node.tables.matching import name_words
from node.tables.read_as import AUTO_DETECT, ReadAs
from node.tables.reading import column_names, open_rows
from node.tables.sources import TableSource
from node.tables.typed import as_text, plain

PERSONS_MIN: Final = 10
"""With fewer values, a column such as `id` or `subject` more likely holds sites or topics."""

EXACT_ID_MAX: Final = {pa.float16(): 2**11, pa.float32(): 2**24, pa.float64(): 2**53}
"""From here on, neighbouring integers share one value, which would merge persons."""
_EXPONENT_FORM_MAX: Final = 10**11
"""R writes the id 100000 as 1e+05. From here on, Excel uses that form too, and drops digits."""
_EXPONENT_FORM: Final = re.compile(r"-?[0-9](\.[0-9]+)?[eE]\+[0-9]{1,3}")
_WHOLE_NUMBER: Final = re.compile(r"(-?[0-9]+)\.0+")
_MISSING: Final = "the id is missing, so the row's person is unknown; fill it in, or remove the row"
_ROUNDED: Final = "the id is a floating-point number that may have lost digits; export the ids as integers or text"


@dataclass(frozen=True, slots=True)
class PersonColumn:
    """A column of person ids, of which some repeat."""

    name: str
    persons: int
    rows: int
    """The rows that have an id."""
    missing: int
    """The rows that have none."""


def find_person_column(source: TableSource, read_as: ReadAs = AUTO_DETECT) -> PersonColumn | None:
    """Like `person_column_in`, reading only the columns that are named like person ids. Raises `TableError`."""
    if not (names := named_like_person_ids(column_names(source, read_as))):
        return None
    rows = open_rows(source, columns=names, texts=dict.fromkeys(names, ()), only=True, read_as=read_as)
    return person_column_in(pa.Table.from_batches([batch.cells for batch in rows.batches]))


def person_column_in(table: Any) -> PersonColumn | None:
    """The person ids of a `pyarrow.Table`; None if it has none, or only one row per person."""
    column = _person_ids(table)
    return column if column and column.persons < column.rows else None


def person_id_in(table: Any) -> str | None:
    """The name of a table's column of person ids, whether or not they repeat."""
    column = _person_ids(table)
    return None if column is None else column.name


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


def _person_ids(table: Any) -> PersonColumn | None:
    for name in named_like_person_ids(table.column_names):
        ids = as_text(plain(table[name].combine_chunks())).drop_null()
        persons = pc.count_distinct(ids).as_py()
        if _are_ids(name, ids, persons):
            return PersonColumn(name, persons, len(ids), table.num_rows - len(ids))
    return None


def _are_ids(name: str, ids: Any, persons: int) -> bool:
    words = "".join(name_words(name))
    if re.fullmatch(f".+{ID_PATTERN}|{ID_PATTERN}.+|.*(mrn|ssn)", words) and words not in ("pid", "eid"):
        return persons > 2
    # A column `customer` may also hold kinds of customers, which are words, or a measurement.
    has_digits = pc.mean(pc.match_substring_regex(ids, "[0-9]")).as_py() or 0
    has_fractions = pc.any(pc.match_substring_regex(ids, r"^-?[0-9]*\.[0-9]*[1-9]")).as_py()
    return persons >= PERSONS_MIN and has_digits > 0.5 and not has_fractions
