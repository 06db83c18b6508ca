"""Tells identifiers and codes from quantities, by a column's name and values.

These are heuristics, so each one returns its evidence for the draft to show.
"""

from typing import Any, Final

import numpy as np
import pyarrow.compute as pc

from node.base.column_names import NUMBER_WORDS, is_named_as_quantity
from node.base.messages import Message
from node.tables.drafting import CATEGORIES_MAX, DraftColumn
from node.tables.excel_dates import is_named_as_date
from node.tables.matching import name_words
from node.tables.typed import as_text, typed

IDENTIFIER_ROWS_MIN: Final = 20
"""Fewer distinct values are too few to judge by the values alone."""
REPEATS_MIN: Final = 7
"""If chance predicts this many repeated values, a quantity has none with a probability below 0.001."""
KEY_DIGITS_MIN: Final = 8
"""Distinct integers that all have the same length, and at least this one, are keys such as account numbers."""
CODE_DIGITS_MIN: Final = 5
"""Shorter numbers with leading zeros may be months or times of day."""
REPEATED_SHARE_MIN: Final = 0.1
"""Long amounts that are not round seldom repeat in this share of the rows."""
LOOKUP_VALUES_MAX: Final = 32
"""An id with this few values, such as `store_id`, refers to a category."""

_ID_WORDS: Final = frozenset({"id", "uid", "uuid", "guid", "identifier"})
_PERSONAL_IDS: Final = frozenset({"mrn", "ssn", "iban", "pid"})
_PEOPLE: Final = frozenset(
    {"patient", "subject", "participant", "person", "customer", "client", "user", "member", "employee", "student"}
)
_RECORDS: Final = _PEOPLE | {"account", "household", "case", "record", "encounter", "order", "invoice", "policy", "row"}
_CODE_WORDS: Final = frozenset({"zip", "zipcode", "postcode", "postalcode", "plz", "fips", "icd", "naics"})
_LONG_CODE_WORDS: Final = NUMBER_WORDS | {
    "sku",
    "ean",
    "gtin",
    "upc",
    "barcode",
    "isbn",
    "ndc",
    "npi",
    "snomed",
    "phone",
}
"""These name a code only if its numbers are long."""


def count_distinct(column: DraftColumn, cells: Any) -> int:
    """The number of distinct values. For many measurements, which are slow to count, it is only a lower bound."""
    is_measured = column.counts is None and column.type == "number" and not _has_long_integers(column, cells)
    return CATEGORIES_MAX + 1 if is_measured else int(pc.count_distinct(cells).as_py())


def why_identifier(column: DraftColumn, cells: Any, distinct: int) -> str:
    """The evidence that the column identifies rows or people; empty if it doesn't."""
    is_long = _has_long_integers(column, cells)
    if (column.type not in ("integer", "text") and not is_long) or distinct <= 2:
        return ""
    is_unique = distinct == column.values >= IDENTIFIER_ROWS_MIN
    unique = Message.of("all {count:,} values are distinct", count=distinct)
    if _is_named_as_identifier(column, cells, distinct):
        return (
            unique
            if is_unique
            else Message.of("by its name; {count:,} values in {rows:,} rows", count=distinct, rows=column.values)
        )
    if distinct < IDENTIFIER_ROWS_MIN:
        return ""
    if is_long:
        return unique if is_unique else ""
    if column.type == "text":
        if _is_prose(cells):
            return ""
        # One typo makes a column of amounts text, which has its own advice.
        return unique if is_unique and 2 * pc.sum(typed("number", cells)[1]).as_py() >= distinct else ""
    numbers = np.asarray(typed("integer", cells)[0].drop_null())
    digits = len(str(numbers.min())) if numbers.min() >= 0 and len(str(numbers.min())) == len(str(numbers.max())) else 0
    if is_unique:
        is_key = digits >= KEY_DIGITS_MIN and not _are_amounts(column.name, numbers)
        return unique if is_key or _expected_repeats(numbers) >= REPEATS_MIN else ""
    is_grouped = np.count_nonzero(np.diff(numbers)) + 1 == distinct
    if digits >= CODE_DIGITS_MIN and is_grouped and int(numbers.max()) - int(numbers.min()) < 2 * distinct:
        return Message.of("{count:,} serial numbers, each in consecutive rows", count=distinct)
    return ""


def why_code(column: DraftColumn, cells: Any) -> str:
    """The evidence that a numeric column holds codes, whose order and size mean nothing; empty if it doesn't."""
    if _has_long_integers(column, cells):
        is_round = pc.mean(pc.match_substring_regex(as_text(cells), r"000(\.0+)?$")).as_py() > 0.5
        return "" if is_round or is_named_as_quantity(column.name) else Message.of("it has 19 or more digits")
    words = name_words(column.name)
    # Diagnosis codes such as 250.10 have a point.
    endings = {"integer": _CODE_WORDS | _ID_WORDS | {"code"}, "number": {"icd", "code"}}.get(column.type, set())
    # "zip" in `zip_population` only says what the quantity refers to, and `lines_of_code` is a quantity too.
    if words and words[-1] in endings and not {"of", "in", "per", "by"} & set(words):
        return Message.of("by its name")
    if column.type != "integer":
        return ""
    has_zeros = _any_match(as_text(cells), "^0[0-9]+$", CODE_DIGITS_MIN)
    return Message.of("it has leading zeros") if has_zeros else why_long_code(column, cells)


def why_long_code(column: DraftColumn, cells: Any) -> str:
    """The evidence that numbers of eight or more digits are codes. As float32, neighbouring ones would merge."""
    if column.type != "integer" or (column.most or 0) < 10 ** (KEY_DIGITS_MIN - 1):
        return ""
    numbers = np.asarray(typed("integer", cells)[0].drop_null())
    distinct, counts = np.unique(numbers[numbers != 0], return_counts=True)
    is_long = distinct >= 10 ** (KEY_DIGITS_MIN - 1)
    if len(distinct) < 2 or distinct[0] < 0 or 2 * np.count_nonzero(is_long) < len(distinct):
        return ""
    if _LONG_CODE_WORDS.intersection(name_words(column.name)[-1:]):
        return Message.of("by its name")
    # One frequent value may be a cap or a default.
    repeats = counts.sum() - len(counts) - (counts.max() - 1)
    if repeats < REPEATED_SHARE_MIN * len(numbers) or np.mean(distinct % 1000 == 0) > 0.5:
        return ""
    # Unix times are quantities too.
    if is_named_as_quantity(column.name) or is_named_as_date(column.name):
        return ""
    if len(str(distinct[0])) == len(str(distinct[-1])):
        return Message.of("repeated numbers that all have {count} digits", count=len(str(distinct[0])))
    is_merged = len(np.unique(distinct.astype(np.float32))) < len(distinct)
    is_few = len(distinct) < REPEATED_SHARE_MIN * len(numbers)
    return (
        Message.of("repeated long numbers, some of which differ only in their last digits")
        if is_merged and is_few
        else ""
    )


def _are_amounts(name: str, numbers: np.ndarray[Any, Any]) -> bool:
    """Whether distinct numbers of one length are amounts. Keys are serial, uniform or clustered, and have no tails."""
    if is_named_as_quantity(name):
        return True
    low, *inner, high = np.quantile(numbers.astype(np.float64), (0, 0.1, 0.3, 0.5, 0.7, 0.9, 1))
    steps = np.diff(inner)
    has_tails = inner[-1] - inner[0] < 0.65 * (high - low)
    return bool(has_tails and steps.max() < 5 * steps.min() and steps.min() > inner[2] / 100)


def _has_long_integers(column: DraftColumn, cells: Any) -> bool:
    """Whether a column has the type `number` only because its integers have too many digits, as 64-bit keys do."""
    if column.type != "number":
        return False
    texts = as_text(cells)
    return bool(
        _any_match(texts, "[0-9]{19}", 19) and pc.all(pc.match_substring_regex(texts, r"^-?[0-9]+(\.0+)?$")).as_py()
    )


def _any_match(texts: Any, pattern: str, length_min: int) -> bool:
    """Whether a text matches. Measuring is much faster than matching, so shorter ones are skipped."""
    long = texts.filter(pc.greater_equal(pc.binary_length(texts), length_min))
    return bool(pc.any(pc.match_substring_regex(long, pattern)).as_py())


def _is_named_as_identifier(column: DraftColumn, cells: Any, distinct: int) -> bool:
    words = name_words(column.name)
    if not words:
        return False
    if words[-1] in _PERSONAL_IDS or (len(words) == 1 and words[0] in _ID_WORDS):
        return True
    # However few people there are, their ids must not be published as categories.
    suffixes = _ID_WORDS | NUMBER_WORDS
    endings = {"".join(words[-2:]), words[-1]}
    if any(f"{record}{suffix}" in endings for record in _RECORDS for suffix in suffixes):
        return True
    if words[-1] in _ID_WORDS or words[0] in _ID_WORDS:
        return distinct > LOOKUP_VALUES_MAX or (words[0] in _ID_WORDS and words[-1] in _RECORDS)
    # A column `customer` may also hold kinds of customers, which are words.
    is_person = len(words) == 1 and words[0] in _PEOPLE
    return is_person and bool(pc.all(pc.match_substring_regex(as_text(cells), "[0-9]")).as_py())


def _expected_repeats(numbers: np.ndarray[Any, Any]) -> float:
    """How many equal pairs independent draws would have (the birthday problem). The quartiles estimate the range."""
    low, high = np.quantile(numbers.astype(np.float64), (0.25, 0.75))
    return len(numbers) * (len(numbers) - 1) / 2 / max(1.0, 2 * float(high - low))


def _is_prose(cells: Any) -> bool:
    """Whether most values have at least four words, which keys and most names don't."""
    return bool(pc.mean(pc.match_substring_regex(as_text(cells), r"\S(\s+\S+){3}")).as_py() > 0.5)
