"""Normalizes one cell of an id column. The result depends only on the cell, its kind and the owner's hints.

Both members must apply the same rules, so a change here needs a new protocol version.
"""

import datetime
import re
import unicodedata
from collections.abc import Iterable
from contextlib import suppress
from decimal import Decimal
from itertools import filterfalse
from typing import Final, assert_never

from node.base.messages import Message
from node.ledger.contracts.linkages import IdKind
from node.tables import ReadAs, is_na
from node.tables.loose_ids import is_invisible, loose_id
from node.tables.matcher import EXACT_INTEGER_MAX
from node.tables.normalization import BLANKS

CHARACTERS_MAX: Final = 1000
ROUNDED: Final = Message.of("has lost digits as a floating-point number. Export the ids again, as text")

_GIVEN_NAMES: Final = frozenset({"Na", "Nan", "Nat", "Nil"})
"""In other spellings, such as NaN, these mark missing values."""
_ESCAPED: Final = re.compile(r'="(.*)"')
"""Exports for spreadsheets keep an id as text with ="007"."""
_SCIENTIFIC: Final = re.compile(r"-?[0-9](?:[.,][0-9]+)?(?P<letter>[eE])\+(?P<exponent>[0-9]{1,3})")
"""Without the sign, 1E5 is a code."""
_EXPONENT_MAX: Final = 10
_POINT_ZERO: Final = re.compile(r"(-?[0-9]+)\.0")
_INTEGER: Final = re.compile(r"([+-]?[0-9]+)(\.0+)?")
_MAYBE_THOUSANDS: Final = re.compile(r"[+-]?[1-9][0-9]{0,2}\.000")
_SPACED: Final = re.compile(r"[+-]?[1-9][0-9]{0,2}([ '][0-9]{3})+")
_SERIAL: Final = re.compile(r"[0-9]{4,5}(\.[0-9]+)?")
_GROUPED: Final = {
    ".": re.compile(r"[+-]?[1-9][0-9]{0,2}(,[0-9]{3})+(\.0+)?"),
    ",": re.compile(r"[+-]?[1-9][0-9]{0,2}(\.[0-9]{3})+(,0+)?"),
}
"""Integers with thousands separators, by decimal mark."""
_TIME: Final = (
    r"(?:[ T:]+(?P<clock>[0-9]{1,2}:[0-9]{2}(?::[0-9]{2}(?:\.[0-9]+)?)?)(?: ?[AP]M)?"
    r" ?(?P<zone>Z|UTC|[+-][0-9]{2}(?::?[0-9]{2})?)?)?"
)
_DATES: Final = tuple(
    re.compile(date + _TIME, re.IGNORECASE)
    for date in (
        r"(?P<year>[0-9]{4})[-/.年](?P<month>[0-9]{1,2})[-/.月](?P<day>[0-9]{1,2})日?",
        r"(?P<year>[0-9]{4})(?P<month>[0-9]{2})(?P<day>[0-9]{2})(?:\.0)?",
        r"(?P<first>[0-9]{1,2})[-/.](?P<second>[0-9]{1,2})[-/.](?P<year>[0-9]{4})",
        r"(?P<day>[0-9]{1,2})[ .-]*(?P<name>[a-zä]{3,9})[ .,-]*(?P<year>[0-9]{4})",
        r"(?P<name>[a-zä]{3,9})[ .]+(?P<day>[0-9]{1,2}),? +(?P<year>[0-9]{4})",
    )
)
_MONTH_NAMES: Final = (
    "january januar jänner",
    "february februar",
    "march märz",
    "april",
    "may mai",
    "june juni",
    "july juli",
    "august",
    "september",
    "october oktober",
    "november",
    "december dezember",
)
_MONTHS: Final = {
    name[:letters]: month
    for month, names in enumerate(_MONTH_NAMES, 1)
    for name in names.split()
    for letters in range(3, len(name) + 1)
}
_DECLARE: Final = Message.of("Correct it, or declare it with --read-as missing=COLUMN=CODE")
_NO_DATE: Final = Message.of("is not a date with a four-digit year, such as 2020-04-03. {advice}", advice=_DECLARE)


class UnusableCellError(Exception):
    """The text completes "The id …", and does not quote the cell."""


def normalize(cell: str, kind: IdKind, read_as: ReadAs) -> str | None:
    """The form in which a cell is compared, or None if it is blank or missing. Raises `UnusableCellError`."""
    if kind is IdKind.LOOSE:
        return _loose(cell, read_as)
    text = unicodedata.normalize("NFKC", cell).strip(BLANKS)
    text = text.replace("\N{MINUS SIGN}", "-").replace("\N{RIGHT SINGLE QUOTATION MARK}", "'")
    if escaped := _ESCAPED.fullmatch(text):
        text = escaped[1].strip(BLANKS)
    if not text or (is_na(text) and not (kind is IdKind.TEXT and text in _GIVEN_NAMES)):
        return None
    if len(text) > CHARACTERS_MAX:
        raise UnusableCellError(
            Message.of("has more than {limit:,} characters. Choose another column", limit=CHARACTERS_MAX)
        )
    match kind:
        case IdKind.TEXT:
            return _text(text)
        case IdKind.INTEGER:
            return _integer(text, read_as.decimal)
        case IdKind.DATE:
            return _date(text, read_as.day_first).isoformat()
        case _:
            assert_never(kind)


def normal_forms(cells: Iterable[str], kind: IdKind, read_as: ReadAs) -> set[str]:
    """Those of the cells that are usable as ids."""
    forms = set()
    for cell in cells:
        with suppress(UnusableCellError):
            forms.add(normalize(cell, kind, read_as))
    return set(filter(None, forms))


def _loose(cell: str, read_as: ReadAs) -> str | None:
    """The rules for text come first. Otherwise 7.0 would become 70, and N/A would be somebody's id."""
    if not (cell.isascii() and cell.isprintable()):
        cell = "".join(filterfalse(is_invisible, cell.replace("\N{ACUTE ACCENT}", "'")))
    text = normalize(cell.strip(BLANKS + "'"), IdKind.TEXT, read_as)
    return loose_id(text or "") or None


def _text(text: str) -> str:
    """Text stays as it is, unless a program has written an integer as a float."""
    if "\N{REPLACEMENT CHARACTER}" in text:
        raise UnusableCellError(
            Message.of("has a character that was lost in a change of encoding. Export the ids again, as UTF-8")
        )
    if point_zero := _POINT_ZERO.fullmatch(text):
        _require_exact(point_zero[1])
        return point_zero[1]
    return _without_exponent(text)


def _integer(text: str, decimal: str | None) -> str:
    if _SPACED.fullmatch(text):
        return str(int(re.sub("[ ']", "", text)))
    if decimal is not None and _GROUPED[decimal].fullmatch(text):
        text = text.replace("." if decimal == "," else ",", "")
    if decimal == ",":
        text = text.replace(",", ".")
    if decimal is None and (_MAYBE_THOUSANDS.fullmatch(text) or any(one.fullmatch(text) for one in _GROUPED.values())):
        raise UnusableCellError(
            Message.of(
                "has a mark for either decimals or thousands. Pass --read-as decimal-point or --read-as decimal-comma"
            )
        )
    number = _INTEGER.fullmatch(_without_exponent(text))
    if number is None:
        raise UnusableCellError(Message.of("is not an integer. {advice}, or link the column as text", advice=_DECLARE))
    if number[2]:
        _require_exact(number[1])
    return str(int(number[1]))


def _without_exponent(text: str) -> str:
    """R writes 100000 as 1e+05, and only if that is exact. Excel writes a capital E, and drops digits."""
    scientific = _SCIENTIFIC.fullmatch(text)
    if scientific is None:
        return text
    number = Decimal(text.replace(",", "."))
    if scientific["letter"] == "E" or int(scientific["exponent"]) > _EXPONENT_MAX or number != int(number):
        raise UnusableCellError(ROUNDED)
    return str(int(number))


def _require_exact(digits: str) -> None:
    if abs(int(digits)) >= EXACT_INTEGER_MAX:
        raise UnusableCellError(ROUNDED)


def _date(text: str, day_first: bool | None) -> datetime.date:
    parts = next((found.groupdict() for pattern in _DATES if (found := pattern.fullmatch(text))), None)
    if _SERIAL.fullmatch(text):
        raise UnusableCellError(
            Message.of("is a number, not a date. If it is an Excel date, pass --read-as excel-date=COLUMN")
        )
    if parts is None:
        raise UnusableCellError(_NO_DATE)
    # Midnight in Berlin is 23:00 of the day before in UTC.
    if parts["zone"] and parts["clock"].strip("0:."):
        raise UnusableCellError(
            Message.of("is a time with a time zone, so its date depends on the zone. Export it as a date")
        )
    if "first" in parts:
        day, month = _day_and_month(int(parts["first"]), int(parts["second"]), day_first)
    elif "name" in parts:
        day = int(parts["day"])
        month = _MONTHS.get(parts["name"].lower(), 0)
    else:
        day = int(parts["day"])
        month = int(parts["month"])
    try:
        return datetime.date(int(parts["year"]), month, day)
    except ValueError:
        raise UnusableCellError(
            Message.of("is not a date that exists in the calendar. {advice}, or link it as text", advice=_DECLARE)
        ) from None


def _day_and_month(first: int, second: int, day_first: bool | None) -> tuple[int, int]:
    if day_first is None:
        if first != second and 1 <= first <= 12 and 1 <= second <= 12:
            raise UnusableCellError(
                Message.of(
                    "is a date such as 03/04/2020, which may be in March or in April. Pass --read-as day-first or"
                    " --read-as month-first"
                )
            )
        day_first = first > 12
    return (first, second) if day_first else (second, first)
