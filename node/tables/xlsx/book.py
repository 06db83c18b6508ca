"""Reads a workbook's sheets, shared strings and date styles, and turns its cells into text.

Everything raises `OversizedError`, and one of `archive.MALFORMED`.
"""

import datetime
import posixpath
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache
from itertools import groupby
from operator import itemgetter
from typing import Any, Final

from openpyxl.styles.numbers import BUILTIN_FORMATS, STRIP_RE, is_date_format, is_timedelta_format
from openpyxl.utils.cell import column_index_from_string
from openpyxl.utils.datetime import MAC_EPOCH, WINDOWS_EPOCH, from_excel, from_ISO8601
from openpyxl.xml.constants import (
    ARC_CONTENT_TYPES,
    ARC_STYLE,
    ARC_WORKBOOK,
    SHARED_STRINGS,
    STYLES_TYPE,
    XLSM,
    XLSX,
    XLTM,
    XLTX,
)

from node.base.file_limits import SHARED_TEXT, SHEET_COLUMNS_MAX, SHEET_ROWS_MAX, SHEETS_MAX, OversizedError
from node.tables.excel import DIGITS_MAX, unescape_legacy_text, unescape_text
from node.tables.raw import StoredFloat
from node.tables.xlsx.archive import Archive, Element, require_cell_size

_FORMAT_CHARACTERS_MAX: Final = 255
"""Excel's limit for a number format."""
_REGIONAL_FORMATS: Final = dict.fromkeys((*range(27, 37), *range(50, 59), *range(71, 82)), "yyyy-mm-dd") | {
    79: "[h]:mm"
}
"""The built-in dates, times and durations of Chinese, Japanese, Korean and Thai Excel, which openpyxl doesn't list."""
_DIGIT_PLACEHOLDER: Final = re.compile(r"(?<!\\)[#?]|0[.,]0|^0|\s0($|\s)")
_ID_FORMAT: Final = re.compile(r"""(?P<prefix>(?:"[A-Za-z-]+"|\\[A-Za-z-])*)(?P<digits>0(?:(?:-|\\-|"-")?0)+)""")
"""Such as `000000`, `000-00-0000` or `"P"0000`, with which a number shows as an id."""

Row = tuple[int, dict[int, str]]
"""(the row's number from 1, the text of each cell that has a value, by column from 0)."""


@dataclass(frozen=True, slots=True)
class Sheet:
    """A sheet with cells."""

    name: str
    part: str
    is_visible: bool


@dataclass(frozen=True, slots=True)
class Relationship:
    """A link from one part to another."""

    kind: str
    """The end of its type, such as `styles`, which is the same in strict and transitional workbooks."""
    part: str


@dataclass(slots=True)
class _RichText:
    """Joins the texts and runs directly in a `container` element. Deeper ones belong to phonetic guides."""

    container: str
    text: str = ""
    _run: str = ""

    def add(self, parent: str, name: str, text: str) -> None:
        """Take a text (t) or a run (r), which comes after its own text."""
        if name == "r":
            text, self._run = self._run, ""
        if parent == self.container:
            self.text += text
            require_cell_size(self.text)
        elif parent == "r":
            self._run = text


@dataclass(frozen=True, slots=True)
class Book:
    """What the sheets have in common."""

    sheets: Sequence[Sheet]
    strings: Sequence[str]
    epoch: datetime.datetime
    is_duration: Mapping[int, bool]
    """Has the index of each style that shows numbers as dates, times or durations."""
    id_formats: Mapping[int, tuple[str, str]]
    """For each style that shows integers as ids, its prefix and its pattern of zeros and hyphens."""
    needs_calculation: bool
    """Whether the program that wrote it asks Excel to calculate its formulas when it is opened."""
    unescape: Callable[[str], str]

    def rows(self, elements: Iterable[Element]) -> Iterator[Row]:
        """The rows that a sheet stores, in ascending order. The cells are as they would be in a CSV file."""
        # Some programs store each cell of a row in a row element of its own.
        for number, pieces in groupby(self._row_elements(elements), itemgetter(0)):
            cells: dict[int, str] = {}
            for _, piece in pieces:
                if cells and not cells.keys().isdisjoint(piece):
                    raise ValueError("a cell is stored twice")
                cells |= piece
            yield number, cells

    def _row_elements(self, elements: Iterable[Element]) -> Iterator[Row]:
        cells: dict[int, str] = {}
        number, column, value, inline = 0, 0, "", _RichText("is")
        for parent, name, attributes, text in elements:
            if name == "v":
                value = text
            elif name == "c":
                column = column_number(attributes.get("r"), column)
                if attributes.get("t") == "inlineStr":
                    value = inline.text
                if value and (cell := self._text(value, attributes)):
                    cells[column - 1] = cell
                value = inline.text = ""
            elif name in ("t", "r"):
                inline.add(parent, name, text)
            elif name == "row":
                number = row_number(attributes.get("r"), number)
                yield number, cells
                cells, column = {}, 0
            elif name == "sheetData":
                return

    def _text(self, value: str, attributes: Mapping[str, str]) -> str:
        match attributes.get("t", "n"):
            case "n":
                number = float(value) if "." in value or "E" in value or "e" in value else int(value)
                style = int(attributes.get("s") or 0)
                if style in self.id_formats and 0 <= number < 10**DIGITS_MAX and not number % 1:
                    return _id_text(int(number), *self.id_formats[style])
                is_duration = self.is_duration.get(style)
                if is_duration is None:
                    return StoredFloat(number) if number % 1 else str(number)
                try:
                    return _time_text(from_excel(number, self.epoch, timedelta=is_duration))
                except OverflowError, ValueError:
                    return "#VALUE!"
            case "s":
                return self.strings[int(value)]
            case "b":
                if value.strip() in ("true", "false"):
                    return value.strip()
                return "true" if int(value) else "false"
            case "d":
                return _time_text(from_ISO8601(value))
            case _:
                return self.unescape(value)


def read_book(archive: Archive, *, is_legacy: bool = False) -> Book:
    """Read everything but the sheets' cells. With `is_legacy`, overlook what `layout=0.5` does."""
    parts = {
        attributes["ContentType"]: attributes["PartName"].removeprefix("/")
        for _, name, attributes, _ in archive.elements(ARC_CONTENT_TYPES)
        if name == "Override"
    }
    main = next((parts[kind] for kind in (XLTM, XLTX, XLSM, XLSX) if kind in parts), None)
    main = main or _first_part(archive, *_parts_of(relationships(archive, ""), "officeDocument")) or ARC_WORKBOOK
    links = relationships(archive, main)
    unescape = unescape_legacy_text if is_legacy else unescape_text
    sheets, epoch, needs_calculation = [], WINDOWS_EPOCH, False
    for parent, name, attributes, _ in archive.elements(main):
        if (parent, name) == ("workbook", "workbookPr") and is_true(attributes.get("date1904")):
            epoch = MAC_EPOCH
        elif (parent, name) == ("workbook", "calcPr"):
            needs_calculation = is_true(attributes.get("fullCalcOnLoad"))
        elif (parent, name) == ("sheets", "sheet") and (link := link_of(attributes)):
            if "chartsheet" not in links[link].kind and archive.has(links[link].part):
                title = attributes["name"] if is_legacy else unescape(attributes["name"])
                sheets.append(Sheet(title, links[link].part, attributes.get("state", "visible") == "visible"))
            if len(sheets) > SHEETS_MAX:
                raise OversizedError(SHEETS_MAX, "sheets", "copy the table to a workbook of its own")
    linked = {} if is_legacy else links
    shared = _first_part(archive, *_parts_of(linked, "sharedStrings"), parts.get(SHARED_STRINGS))
    styles = _first_part(archive, *_parts_of(linked, "styles"), parts.get(STYLES_TYPE), ARC_STYLE)
    strings = [unescape(text) for text in _strings(archive, shared)] if shared else []
    formats = _number_formats(archive, styles) if styles else []
    id_formats = {} if is_legacy else _id_styles(formats)
    return Book(sheets, strings, epoch, _time_styles(formats), id_formats, needs_calculation, unescape)


def relationships(archive: Archive, source: str) -> dict[str, Relationship]:
    """The links of a part by their ids. The empty name stands for the package."""
    folder, file = posixpath.split(source)
    listing = posixpath.join(folder, "_rels", f"{file}.rels")
    links = {}
    for _, name, attributes, _ in archive.elements(listing) if archive.has(listing) else ():
        if name == "Relationship":
            target = attributes["Target"].replace("\\", "/")
            part = posixpath.normpath(posixpath.join(folder, target)).removeprefix("/")
            links[attributes["Id"]] = Relationship(attributes["Type"].rpartition("/")[2], part)
    return links


def link_of(attributes: Mapping[str, str]) -> str:
    """An element's relationship id, whose namespace may have any prefix; empty if it has none."""
    return next((value for key, value in attributes.items() if key.endswith(":id") and key != "xmlns:id"), "")


def is_true(value: str | None) -> bool:
    """The value of an optional xsd:boolean."""
    return value is not None and value.strip() in ("1", "true")


def require_in_sheet(*, row: int = 1, column: int = 1) -> None:
    """Raise `OversizedError` for a position, counted from 1, that Excel cannot show."""
    if row > SHEET_ROWS_MAX:
        raise OversizedError(SHEET_ROWS_MAX, "rows in a sheet", "export the table as CSV or Parquet")
    if column > SHEET_COLUMNS_MAX:
        raise OversizedError(SHEET_COLUMNS_MAX, "columns in a sheet", "export the table as CSV or Parquet")


def _parts_of(links: Mapping[str, Relationship], kind: str) -> list[str]:
    return [link.part for link in links.values() if link.kind == kind]


def _first_part(archive: Archive, *candidates: str | None) -> str | None:
    """A workbook may declare parts that it doesn't have."""
    return next((part for part in candidates if part and archive.has(part)), None)


def _strings(archive: Archive, part: str) -> Iterator[str]:
    archive.admit(part, SHARED_TEXT)
    string = _RichText("si")
    for parent, name, _, text in archive.elements(part):
        if name in ("t", "r"):
            string.add(parent, name, text)
        elif name == "si":
            yield string.text
            string.text = ""


def _number_formats(archive: Archive, part: str) -> list[str]:
    """The number format of each style."""
    formats, styles = BUILTIN_FORMATS | _REGIONAL_FORMATS, []
    for parent, name, attributes, _ in archive.elements(part):
        if (parent, name) == ("numFmts", "numFmt"):
            formats[int(attributes["numFmtId"])] = attributes["formatCode"][:_FORMAT_CHARACTERS_MAX]
        elif (parent, name) == ("cellXfs", "xf"):
            styles.append(int(attributes.get("numFmtId", 0)))
    return [formats.get(key, "General") for key in styles]


def _time_styles(formats: Sequence[str]) -> dict[int, bool]:
    times = {code: is_timedelta_format(code) for code in set(formats) if _is_time_format(code)}
    return {index: times[code] for index, code in enumerate(formats) if code in times}


def _id_styles(formats: Sequence[str]) -> dict[int, tuple[str, str]]:
    ids = {}
    for code in set(formats):
        positive = re.sub(r"\[\$-\w+\]", "", code).partition(";")[0]  # Without a locale, such as [$-409].
        if match := _ID_FORMAT.fullmatch(positive):
            ids[code] = re.sub(r'["\\]', "", match["prefix"]), re.sub(r'["\\]', "", match["digits"])
    return {index: ids[code] for index, code in enumerate(formats) if code in ids}


def _id_text(number: int, prefix: str, pattern: str) -> str:
    """The number as Excel shows it. Digits that the pattern has no place for come first."""
    places = pattern.count("0")
    digits = str(number).zfill(places)
    return prefix + digits[:-places] + pattern.replace("0", "{}").format(*digits[-places:])


def _is_time_format(code: str) -> bool:
    """Letters such as d and m also occur in unquoted units, as in `#,##0.00 USD`."""
    # After a condition, such as [>40000], either section may apply to a positive number.
    sections = code.split(";")[: 2 if re.search(r"\[[<>=]", code) else 1]
    is_era = re.fullmatch("g+e+", STRIP_RE.sub("", sections[0])) is not None
    return (is_era or is_date_format(code)) and not any(
        _DIGIT_PLACEHOLDER.search(STRIP_RE.sub("", each)) for each in sections
    )


def row_number(reference: str | None, previous: int) -> int:
    """The number of a row with this `r` attribute, from 1."""
    # Some programs write 1.0.
    number = previous + 1 if reference is None else int(min(float(reference), SHEET_ROWS_MAX + 1))
    require_in_sheet(row=number)
    if number < max(1, previous):
        raise ValueError("the rows are not in order")
    return number


def column_number(reference: str | None, previous: int) -> int:
    """The column of a cell with this `r` attribute, from 1."""
    if reference and (letters := reference.rstrip("0123456789")):
        return _column_of(letters)
    require_in_sheet(column=previous + 1)
    return previous + 1


@lru_cache(maxsize=SHEET_COLUMNS_MAX)
def _column_of(letters: str) -> int:
    if len(letters) > len("XFD") and letters.isalpha():
        require_in_sheet(column=SHEET_COLUMNS_MAX + 1)
    number = column_index_from_string(letters)
    require_in_sheet(column=number)
    return number


def _time_text(value: Any) -> str:
    match value:
        case datetime.datetime() if value.time() == datetime.time():
            return value.date().isoformat()
        case datetime.datetime():
            return value.isoformat(" ")
        case datetime.date() | datetime.time():
            return value.isoformat()
        case _:
            return str(value)
