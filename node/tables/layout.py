"""Locates the header row in a text file or sheet, and skips lines that are not part of the table.

There may be a title above the header, units below it, or `sep=;` on the first line. Lines above the header are skipped
only if at least one column has a text header and numbers below it.
"""

import csv
import io
import re
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import pairwise

from node.base.file_limits import DIGITS_MAX
from node.base.messages import Message
from node.base.read_hints import misread_warning
from node.tables.errors import MissingHeader, TableError
from node.tables.normalization import BLANKS
from node.tables.qualtrics import header_lines, is_import_id
from node.tables.read_as import AUTO_DETECT, ReadAs
from node.tables.scales import are_years, has_scale, is_sequence

SAMPLE_ROWS = 200
SEPARATORS = ",;\t|"
_RARE_SEPARATORS = "^~ "
"""Used only if splitting by them gives a numeric column under a non-numeric header."""
_NUMBER = re.compile(r"[+-]?[0-9]+([.,' ][0-9]+)*([eE][+-]?[0-9]+)?")

Records = Sequence[Sequence[str]]


@dataclass(frozen=True, slots=True)
class Layout:
    """Where the header and the first row are, counted in records from 0."""

    names: tuple[str, ...]
    header_index: int
    first_row_index: int
    notes: tuple[str, ...]
    """Notes for the user about what was skipped."""
    unnamed: frozenset[str]
    """Generated names of the columns that have none in the file."""
    index_column: str | None
    """The unnamed index column, if any."""
    meanings: tuple[str, ...] = ()
    """A description of each column, if the header has a line of them."""


def find_separator(head: str, file_name: str) -> tuple[str, int]:
    """Return (separator, records to skip). `head` is the file's beginning, up to a row's end. Raises `TableError`."""
    first = head.partition("\n")[0].strip().strip('"')
    if re.fullmatch("sep=.", first) or first == "sep=":
        return first[4:] or "\t", 1
    best = ",", 0.0, 1
    for separator in SEPARATORS:
        widths = Counter(len(record) for record in split_records(head, separator, file_name)[0] if any(record))
        if not widths:
            break
        width, rows = max(widths.items(), key=lambda item: (item[1], item[0]))
        share = rows / widths.total()
        if width > 1 and (share, width) > best[1:]:
            best = separator, share, width
    if best[2] == 1:
        rare = (candidate for candidate in _RARE_SEPARATORS if _separates(split_records(head, candidate, file_name)[0]))
        return next(rare, ","), 0
    return best[0], 0


def _separates(records: Records) -> bool:
    """Whether splitting by a rare separator gives rows of equal length, with numbers under the names."""
    filled = [record for record in records if any(record)]
    widths = set(map(len, filled[1:]))
    if len(widths) != 1 or not 1 < len(filled[0]) <= max(widths) <= len(filled[0]) + 1:
        return False
    return (
        all(filled[0])
        and not any(map(is_number, filled[0]))
        and any(_are_numbers(column) for column in zip(*filled[1:], strict=True))
    )


def require_separator_detected(names: Sequence[str], file_name: str) -> None:
    """Raise `TableError` if the only column looks like several that were not separated."""
    if len(names) == 1 and re.search(rf"[{SEPARATORS}^~]|\S  +\S|^<.*>$|\" \"", names[0]):
        raise TableError(
            Message.of(
                "{file} seems to have several columns, but no separator was detected: save it as CSV, or "
                "specify the separator with --read-as separator=CHARACTER",
                file=file_name,
            )
        )


def require_quotes_at_separators(head: str, separator: str, file_name: str) -> None:
    """Raise `TableError` if most rows have a space before an opening quote, which disables CSV quoting."""
    escaped = re.escape(separator)
    spaced = re.findall(rf'{escaped} +"[^"\n]*" *(?={escaped}|$)', head, re.MULTILINE) if separator != " " else []
    if 2 * len(spaced) > head.count("\n"):
        raise TableError(
            Message.of(
                "{file} has spaces between separators and quotes, which breaks quoting: remove the spaces",
                file=file_name,
            )
        )


def split_records(head: str, separator: str, file_name: str) -> tuple[list[list[str]], list[int]]:
    """The text's first records with trimmed cells, and the byte position at which each of them ends.

    Raises `TableError`.
    """
    records, ends, read = [], [], 0

    def lines() -> Iterator[str]:
        nonlocal read
        for line in io.StringIO(head, newline=""):
            read += len(line.encode())
            yield line

    # The default of 131,072 characters applies to the whole process, so it is only ever raised.
    csv.field_size_limit(max(csv.field_size_limit(), len(head)))
    try:
        for record in csv.reader(lines(), delimiter=separator):
            records.append([cell.strip(BLANKS) for cell in record])
            ends.append(read)
            if len(records) == SAMPLE_ROWS:
                break
    except csv.Error as error:
        raise TableError(
            Message.of("{file} is not a delimited text file: {reason}", file=file_name, reason=error)
        ) from error
    return records, ends


def has_row_names(head: str, separator: str) -> bool:
    """Whether each row starts with a quoted number that has no header, as R writes row names.

    The numbers must either be 1, 2, 3, ... or be the only quoted numbers.
    """
    escaped = re.escape(separator)
    quoted = re.findall(rf'(^|{escaped})"([0-9]+)"(?={escaped}|$)', head, re.MULTILINE)
    first = [number for before, number in quoted if not before]
    return bool(first) and (len(first) == len(quoted) or first == [str(at) for at in range(1, len(first) + 1)])


def has_unquoted_na(head: str, separator: str) -> bool:
    """Whether NA is unquoted while all other text is quoted, which is how R writes missing values."""
    if "NA" not in head:
        return False
    bare = set(re.split(rf"[{re.escape(separator)}\r\n]", re.sub('"(?:[^"]|"")*"', "", head)))
    return "NA" in bare and not any(cell[:1].isalpha() for cell in bare - {"NA", "TRUE", "FALSE", "NaN", "Inf"})


def find_layout(
    records: Records, file_name: str, skip_records: int = 0, *, row_names: bool = False, read_as: ReadAs = AUTO_DETECT
) -> Layout:
    """Find the header and the first row, after `skip_records` records. `row_names` is what `has_row_names` returns.

    Raises `TableError`.
    """
    stated = _qualtrics_layout(records, skip_records)
    if stated is not None and not read_as.has_legacy_layout:
        return stated
    guessed = _guess_layout(records, file_name, skip_records, row_names=row_names, has_header=read_as.has_header)
    if stated is not None and guessed.first_row_index < stated.first_row_index:
        warning = misread_warning("lines of the Qualtrics header are read as respondents")
        return replace(guessed, notes=(*guessed.notes, warning))
    return guessed


def _qualtrics_layout(records: Records, skip_records: int) -> Layout | None:
    filled = [at for at in range(skip_records, len(records)) if any(records[at])]
    # Someone may have added a title.
    first = next((index for index, at in enumerate(filled) if sum(map(bool, records[at])) > 1), 0)
    lines = filled[first : first + 3]
    if not (count := header_lines([records[at] for at in lines])):
        return None
    header, texts = records[lines[0]], records[lines[1]]
    names = tuple(cell or f"column {at}" for at, cell in enumerate(header, 1))
    unnamed = frozenset(column for column, cell in zip(names, header, strict=True) if not cell)
    meanings = tuple("" if is_import_id(text) else text for text in texts)
    note = Message.finding(
        "qualtrics-header", "skipped {lines} of Qualtrics' header below the column names", lines=_lines(count - 1)
    )
    return Layout(names, lines[0], lines[count - 1] + 1, (note,), unnamed, None, meanings)


def _guess_layout(records: Records, file_name: str, skip_records: int, *, row_names: bool, has_header: bool) -> Layout:
    filled = [at for at in range(skip_records, len(records)) if any(records[at])]
    if not filled:
        raise TableError(Message.of("{file} is not a table: it has no header row", file=file_name))
    width = _width([records[at] for at in filled])
    header_index = next((at for at in filled if _is_mostly_filled_row(records[at], width)), filled[0])
    if header_index != filled[0] and not _is_header(records, header_index, width):
        header_index = filled[0]
    below = [records[at] for at in filled if at > header_index]
    header = _as_wide_as_rows(records[header_index], below, row_names=row_names)
    names = tuple(cell or f"column {at}" for at, cell in enumerate(header, 1))
    if not has_header and is_plainly_a_row(header, below):
        raise MissingHeader(
            Message.of(
                "{file} has no header row: add a first line with the column names. If its first line has "
                "them, pass {--read-as header}",
                file=file_name,
            )
        )
    notes = []
    index_column = None
    if not header[0] and len(header) > 1 and _is_ascending([row[0] for row in below]):
        index_column = names[0]
        notes.append(Message.finding("index-skipped", "skipped the first column, an unnamed row index"))
    if above := filled.index(header_index):
        notes.append(Message.finding("lines-skipped", "skipped {lines} above the header", lines=_lines(above)))
    first_row_index = header_index + 1
    if below and _are_units(below[0], below[1:]):
        first_row_index = next(at for at in filled if at > header_index) + 1
        notes.append(
            Message.finding("lines-skipped", "skipped the line below the header, which looks like units, not data")
        )
    unnamed = frozenset(column for column, cell in zip(names, header, strict=True) if not cell)
    return Layout(names, header_index, first_row_index, tuple(notes), unnamed, index_column)


def is_number(cell: str) -> bool:
    """Whether a cell is a number, with decimal points or commas."""
    return _NUMBER.fullmatch(cell) is not None


def _as_wide_as_rows(header: Sequence[str], below: Records, *, row_names: bool) -> Sequence[str]:
    """Add an empty name if every row has one cell more than the header: an empty last cell, or R's row name."""
    if not below or {len(row) for row in below} != {len(header) + 1}:
        return header
    if not any(row[-1] for row in below):
        return [*header, ""]
    return ["", *header] if row_names else header


def _is_ascending(cells: Sequence[str]) -> bool:
    """Whether these are ascending whole numbers, as R and pandas number rows."""
    if len(cells) < 2 or not all(re.fullmatch("[0-9]{1,18}", cell) for cell in cells):
        return False
    return all(int(before) < int(after) for before, after in pairwise(cells))


def _width(records: Records) -> int:
    """The most common number of cells in a row."""
    widths = Counter(map(len, records))
    return max(widths, key=lambda width: (widths[width], width))


def _is_mostly_filled_row(record: Sequence[str], width: int) -> bool:
    return len(record) == width and sum(map(bool, record)) * 2 > width


def _is_header(records: Records, at: int, width: int) -> bool:
    """Whether some column has text in this record and numbers below it."""
    below = [record for record in records[at + 1 :] if len(record) == width]
    return any(
        not is_number(records[at][column]) and _are_numbers([record[column] for record in below])
        for column in range(width)
    )


def _are_numbers(cells: Sequence[str]) -> bool:
    """Whether at least 80% of the non-empty cells are numbers."""
    filled = [cell for cell in cells if cell]
    return bool(filled) and sum(map(is_number, filled)) * 5 >= len(filled) * 4


def is_plainly_a_row(names: Sequence[str], below: Records) -> bool:
    """Whether a record is so much like data that it is read as the header only with a hint."""
    numbers = [cell for cell in names if is_number(cell)]
    is_numeric = 2 * len(numbers) >= sum(map(bool, names)) and not _are_years_or_sequence(numbers)
    if is_numeric and len(numbers) > 2:
        is_numeric = not has_scale(names, below)
    return bool(below) and (is_numeric or _resembles_rows(names, below))


def _resembles_rows(first: Sequence[str], below: Records) -> bool:
    """Whether a record has numbers above all numeric columns, and most of its texts recur in their columns."""
    # Concatenated files repeat their header.
    rows = [row for row in below if len(row) == len(first) and row != first]
    columns = zip(first, zip(*rows, strict=True), strict=False)
    texts = [(cell, cells) for cell, cells in columns if cell and not is_number(cell) and not is_na(cell)]
    recurring = sum(cell in cells for cell, cells in texts)
    has_numbers = any(map(is_number, first))
    is_typical = 2 * recurring > len(texts) if has_numbers else recurring == len(texts) > 2
    return is_typical and not any(_are_numbers(cells) for _, cells in texts)


def _are_years_or_sequence(cells: Sequence[str]) -> bool:
    """Whether these are years, or a sequence such as 0, 1, 2 or 400, 410, 420, 430, which are common column names."""
    if not cells or not all(cell.isdecimal() and len(cell) <= DIGITS_MAX for cell in cells):
        return not cells
    values = [int(cell) for cell in cells]
    return is_sequence(values) or are_years(values)


def _are_units(record: Sequence[str], below: Records) -> bool:
    """Whether a record has text, and no number, in the columns that hold numbers below it."""
    below = [row for row in below if len(row) == len(record)]
    numeric = [at for at in range(len(record)) if _are_numbers([row[at] for row in below])]
    filled = [record[at] for at in numeric if record[at]]
    texts = [cell for cell in filled if not is_na(cell)]
    # A detection limit, such as <0.01, is a measurement.
    if not filled or any(is_number(text.lstrip("<>=\u2264\u2265 ")) for text in texts):
        return False
    if any(record[at] for at in range(len(record)) if at not in numeric):
        return len(texts) > 1
    # A row of only dashes also counts, since it has no values.
    return bool(texts) or len(record) > 1


NA_VALUES = frozenset(
    {"n/a", "na", "#n/a", "#na", "n.a.", "?", "-", "--", "\N{EN DASH}", "\N{EM DASH}", ".", "null", "#null!", "none"}
    | {"nan", "nil", "missing", "\\n", "k.a.", "nd", "n.d.", "#div/0!", "#value!", "#wert!", "#ref!", "#num!"}
    | {"<na>", "nat", "*", "k. a.", "#nv"}
)
"""Lower-case markers for a missing value in a numeric or date column."""


def is_na(cell: str) -> bool:
    """Whether a cell of a numeric column is a missing-value marker."""
    return cell.casefold() in NA_VALUES


def _lines(count: int) -> str:
    return Message.of("1 line") if count == 1 else Message.of("{count} lines", count=count)
