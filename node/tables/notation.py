"""Infers how each column formats numbers, dates and missing values, and rewrites the cells in standard form.

Standard form is a decimal point, no thousands separators, and ISO 8601 dates. A column that is mostly text stays text.
Other text in a numeric column is left unchanged, so that the caller can report it.
"""

import re
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cache
from typing import Any, Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from node.base.messages import Message
from node.tables.diagnostics import are_bands, cause_of
from node.tables.iso_dates import MIDNIGHT, MONTHS, NONSTANDARD_TIME, to_iso_dates
from node.tables.layout import NA_VALUES
from node.tables.normalization import has_only, needs_normalizing, normalize_text
from node.tables.raw import Batch
from node.tables.read_as import ReadAs, parse_number

_EXPONENT = "([eE][+-]?[0-9]{1,3})?"
_TIME_OF_DAY = "([ T:]+[0-9]{1,2}:[0-9]{2}(:[0-9]{2}([.][0-9]+)?)?( ?[AaPp][Mm])?)?"
_SHAPES: Final = {
    "whole": "^[+-]?(0|[1-9][0-9]{0,17})$",
    # Postcodes and long keys, which would lose digits as numbers.
    "digits": "^(0[0-9]+|[0-9]{19,})$",
    # 1.234 is ambiguous.
    "point or thousands": "^[+-]?[1-9][0-9]{0,2}[.][0-9]{3}$",
    "comma or thousands": "^[+-]?[1-9][0-9]{0,2},[0-9]{3}$",
    "point": f"^[+-]?([0-9]+[.][0-9]*|[.][0-9]+|[0-9]+){_EXPONENT}$",
    "comma": f"^[+-]?([0-9]+,[0-9]*|,[0-9]+){_EXPONENT}$",
    "point, thousands by comma": "^[+-]?[0-9]{1,3}(,[0-9]{2,3})*,[0-9]{3}([.][0-9]*)?$",
    "comma, thousands by point": "^[+-]?[0-9]{1,3}([.][0-9]{3})+(,[0-9]*)?$",
    "point, thousands by space": "^[+-]?[0-9]{1,3}([ '\u2019\u00a0\u2009\u202f][0-9]{3})+([.][0-9]*)?$",
    "comma, thousands by space": "^[+-]?[0-9]{1,3}([ '\u2019\u00a0\u2009\u202f][0-9]{3})+,[0-9]*$",
    "day": f"^[0-9]{{4}}-[0-9]{{2}}-[0-9]{{2}}{_TIME_OF_DAY}Z?([+-][0-9]{{2}}:[0-9]{{2}})?$",
    "day by year": f"^[0-9]{{4}}[/.-][0-9]{{1,2}}[/.-][0-9]{{1,2}}{_TIME_OF_DAY}$",
    "day by signs": f"^[0-9]{{4}}年[0-9]{{1,2}}月[0-9]{{1,2}}日{_TIME_OF_DAY}$",
    "day, month by points": f"^[0-9]{{1,2}}[.][0-9]{{1,2}}[.][0-9]{{4}}{_TIME_OF_DAY}$",
    "day, month by name": f"^[0-9]{{1,2}}[ .-]*({MONTHS})[a-z]*[ .-]*[0-9]{{4}}{_TIME_OF_DAY}$",
    "month by name, day": f"^({MONTHS})[a-z]*[ .]+[0-9]{{1,2}},? +[0-9]{{4}}{_TIME_OF_DAY}$",
    "day, month": f"^(1[3-9]|2[0-9]|3[01])[/-][0-9]{{1,2}}[/-][0-9]{{4}}{_TIME_OF_DAY}$",
    "month, day": f"^[0-9]{{1,2}}[/-](1[3-9]|2[0-9]|3[01])[/-][0-9]{{4}}{_TIME_OF_DAY}$",
    "day or month first": f"^[0-9]{{1,2}}[/-][0-9]{{1,2}}[/-][0-9]{{4}}{_TIME_OF_DAY}$",
    "truth": "^([Tt]rue|TRUE|[Ff]alse|FALSE)$",
}
_SHAPE_START = f"^([+.,0-9-]|({MONTHS})[a-z]*[ .]+[0-9])|{_SHAPES['truth']}"
"""Matches every cell that has one of the shapes."""
_BY_POINT = ("point", "point, thousands by comma")
_BY_COMMA = ("comma", "comma, thousands by point", "comma, thousands by space")
_AMBIGUOUS = ("point or thousands", "comma or thousands")
_NUMBERS = ("whole", "digits", *_AMBIGUOUS, *_BY_POINT, *_BY_COMMA, "point, thousands by space")
_DATE_ORDERS: Final = {
    "day by year": "ymd",
    "day by signs": "ymd",
    "day, month by points": "dmy",
    "day, month by name": "dmy",
    "month by name, day": "dmy",
    "day, month": "dmy",
    "month, day": "mdy",
}
_DATES = ("day", *_DATE_ORDERS, "day or month first")
_COMMA_NUMBER = f"^[+-]?([0-9]{{1,3}}([. '\u2019\u00a0\u2009\u202f][0-9]{{3}})+|[0-9]*)(,[0-9]*)?{_EXPONENT}$"
_POINT_NUMBER = (
    f"^[+-]?([0-9]{{1,3}}(,[0-9]{{2,3}})*([, '\u2019\u00a0\u2009\u202f][0-9]{{3}})+|[0-9]*)([.][0-9]*)?{_EXPONENT}$"
)
_LIST = "^[0-9]{1,2}(,[0-9]{1,2}){2,}$"
"""The answers to a multiple-choice question. In such a column, 1,2 is not a number."""
_SAMPLE_CELLS = 100
"""Number of cells that is enough to classify a column as text."""
_FEW_CELLS = 8
"""For so few cells, Arrow takes far longer to compile a pattern than `re` takes to match it."""
_UNPARSED_MAX = 20
"""Number of unparsable cells kept per column for diagnostics."""
MISSING_MARKERS: Final = tuple(
    sorted(
        {text for gap in NA_VALUES for text in (gap, gap.upper(), gap.title())} | {"NaN", "NaT", "k.A.", "k. A.", "N/a"}
    )
)
"""Missing-value markers in numeric and date columns. Once seen there, they may also apply to text columns."""
_MISSING_ARRAY = pa.array(MISSING_MARKERS)
DATABASE_NULLS: Final = frozenset({"NULL", "\\N", "#NULL!", "<NA>"})
"""Markers that databases and statistics programs also write in text columns."""


@dataclass(frozen=True, slots=True)
class Notation:
    """The format of one column."""

    type: str = "string"
    """As Arrow names it: `int64`, `double`, `bool`, `date32[day]`, `timestamp[us]`, `string` or `null`."""
    decimal: str | None = None
    """`.` or `,` if the numbers are not in standard form."""
    follows_others: bool = False
    """Whether the decimal point in numbers such as 1.234 was inferred from other columns."""
    day_order: str | None = None
    """`dmy`, `mdy` or `ymd` if the dates are not written as 2024-01-31."""
    needs_normalizing: bool = False
    """Whether `normalize_text` would change any cell."""
    gaps: Mapping[str, int] = field(default_factory=dict)
    """The missing-value markers seen, each with its first row."""
    ambiguity: str | None = None
    """For an ambiguous column, the ambiguity and how to resolve it."""
    text_reason: str | None = None
    """For a text column that looks like numbers or dates, why it was not parsed."""
    zeros_matter: bool = False
    """Whether some integers differ only in leading zeros."""


class FormatDetector:
    """Collects format statistics for a table, batch by batch."""

    def __init__(self, names: Sequence[str]) -> None:
        self._columns = {name: _Column() for name in names}
        self._with_floats: set[str] = set()

    def update(self, batch: Batch) -> None:
        """Update the statistics with the next rows."""
        for name, cells in zip(batch.cells.schema.names, batch.cells.columns, strict=True):
            self._columns[name].update(cells, batch.rows)
        self._with_floats |= batch.with_floats

    def notations(
        self, read_as: ReadAs, texts: Mapping[str, Collection[str]], gaps: Collection[str] = ()
    ) -> dict[str, Notation]:
        """Infer each column's format. Ambiguous columns follow the unambiguous ones.

        `texts` maps columns that must be read as text to values that never count as missing. `gaps` are markers that
        always count as missing.
        """
        for name in () if read_as.is_legacy else self._with_floats:
            self._columns[name].has_floats = True
        # A stored number says nothing about how the author writes numbers as text.
        written = [column for column in self._columns.values() if not (column.is_mostly_text or column.has_floats)]
        seen_shapes = {shape for column in written for shape in column.shapes}
        decimal = read_as.decimal or _only([(".", seen_shapes & {*_BY_POINT}), (",", seen_shapes & {*_BY_COMMA})])
        day_first = read_as.day_first
        if day_first is None:
            day_first = _only([(True, seen_shapes & {"day, month"}), (False, seen_shapes & {"month, day"})])
        notations = {name: column.notation(decimal, day_first) for name, column in self._columns.items()}
        # A missing-value marker seen in a numeric column also applies to text columns, unless it is alphabetic: there,
        # ND may be North Dakota and NA may be Namibia.
        proven = {
            gap for name, column in self._columns.items() if not column.is_mostly_text for gap in notations[name].gaps
        }
        certain = {*DATABASE_NULLS, *gaps, *(gap for gap in proven if not gap.isalpha())}
        for name, column in self._columns.items():
            if name in texts:
                own = notations[name]
                mark = None if read_as.is_legacy else decimal_of_codes(own.decimal, texts[name])
                notations[name] = Notation(decimal=mark, needs_normalizing=own.needs_normalizing, gaps=own.gaps)
            if name in texts or column.is_mostly_text:
                values = {text.casefold() for text in texts.get(name, ())}
                # If the column's categories are known, alphabetic markers apply too, unless they are a category.
                markers = certain | proven if values else certain
                column_markers = {
                    gap: row
                    for gap, row in notations[name].gaps.items()
                    if gap in markers and gap.casefold() not in values
                }
                notations[name] = replace(notations[name], gaps=column_markers)
        return notations


class _Column:
    """Running format statistics for one column."""

    def __init__(self) -> None:
        self.shapes: Counter[str] = Counter()
        self.is_text = False
        self.has_floats = False
        """Whether the file stores some cells as numbers, whose points are decimal points."""
        self._has_lists = self._zeros_matter = False
        self._arrow_type: str | None = None
        """Set if the file itself gives the column a type other than text."""
        self._needs_normalizing = False
        self._has_times = False
        self._has_nonstandard_times = False
        """Whether any time is midnight or not in HH:MM form."""
        self._unparsed: list[tuple[int, str]] = []
        """(row, text) of the first cells that are neither numbers nor dates."""
        self._gaps: dict[str, int] = {}
        self._first: dict[str, int] = {}
        """The first row of each shape."""

    @property
    def is_mostly_text(self) -> bool:
        """Whether at least half of the cells are neither numbers nor dates, or some are lists such as 1,2,3."""
        return self.is_text or self._has_lists or self.shapes["text"] * 2 >= self.shapes.total() > 0

    def update(self, cells: Any, rows: Any) -> None:
        if not pa.types.is_string(cells.type):
            self._arrow_type = str(cells.type)
            return
        if self.is_text:
            self._needs_normalizing = self._needs_normalizing or needs_normalizing(cells)
            self._record_missing(cells, rows)
            return
        cells, rows = _without_nulls(cells, rows)
        if self._gaps:
            cells, rows = _drop_masked(cells, _are_among(cells, pa.array(list(self._gaps))), rows)
        if len(cells) and not self._is_plain(cells):
            self._count_shapes(cells, rows)

    def _is_plain(self, cells: Any) -> bool:
        """Whether all cells are numbers or dates in standard form. Ten times as fast as `_count_shapes`."""
        if self.shapes["day"] and _can_cast(cells, pa.date32()):
            shape: str | None = "day"
        elif self.shapes["point"]:
            shape = "point" if _can_cast(cells, pa.float64()) else None
        else:
            shape = "whole" if _can_cast(cells, pa.int64()) and not _has_leading_zeros(cells) else None
        if shape is not None:
            self.shapes[shape] += len(cells)
        return shape is not None

    def _count_shapes(self, cells: Any, rows: Any) -> None:
        self._needs_normalizing = self._needs_normalizing or needs_normalizing(cells)
        if self._needs_normalizing:
            cells, rows = _without_nulls(normalize_text(cells), rows)
        remaining, rows = _drop_masked(cells, self._record_missing(cells, rows), rows)
        self._zeros_matter = self._zeros_matter or _differ_in_zeros(remaining)
        shapes = _possible_shapes(remaining)
        # Try the most frequent shapes first, since most cells of a column are alike. The pattern of ambiguous dates
        # comes last, because it also matches those that prove the order.
        for shape in sorted(shapes, key=lambda shape: (shape == "day or month first", -self.shapes[shape])):
            if not len(remaining):
                return
            matches = _matches(remaining, _SHAPES[shape])
            if count := int(np.count_nonzero(matches)):
                self.shapes[shape] += count
                self._first.setdefault(shape, int(rows[matches.argmax()]))
                if shape in _DATES:
                    self._record_times(remaining.filter(matches))
                remaining, rows = _drop_masked(remaining, matches, rows)
        if not len(remaining):
            return
        for row, text in zip(
            rows[: _UNPARSED_MAX - len(self._unparsed)].tolist(), remaining[:_UNPARSED_MAX].to_pylist(), strict=False
        ):
            self._unparsed.append((row, text))
        self._has_lists |= bool(_matches(remaining, _LIST).any())
        self.shapes["text"] += len(remaining)
        self.is_text = self.shapes["text"] * 2 > self.shapes.total() >= _SAMPLE_CELLS

    def _record_times(self, days: Any) -> None:
        days = days.filter(pc.match_substring(days, ":"))
        if len(days):
            self._has_times |= not pc.all(pc.match_substring_regex(days, MIDNIGHT)).as_py()
            self._has_nonstandard_times |= bool(pc.any(pc.match_substring_regex(days, NONSTANDARD_TIME)).as_py())

    def _record_missing(self, cells: Any, rows: Any) -> NDArray[np.bool_]:
        """Returns a mask of the missing-value markers."""
        gaps = _are_among(cells, _MISSING_ARRAY)
        if gaps.any():
            for gap in pc.unique(cells.filter(gaps)).to_pylist():
                self._gaps.setdefault(gap, int(rows[pc.index(cells, gap).as_py()]))
        return gaps

    def notation(self, decimal: str | None, day_first: bool | None) -> Notation:
        """`decimal` and `day_first` come from the other columns or from the user."""
        if self._arrow_type is not None:
            return Notation(self._arrow_type)
        notation = Notation("null", needs_normalizing=self._needs_normalizing, gaps=self._gaps)
        if self.is_mostly_text:
            return replace(notation, type="string", text_reason=_common_cause([text for _, text in self._unparsed]))
        values = self.shapes.total()
        if not values:
            return notation
        if (matching := sum(self.shapes[shape] for shape in _DATES)) * 2 > values:
            notation = self._date_notation(notation, day_first)
        elif self.shapes["truth"] * 2 > values:
            matching, notation = self.shapes["truth"], replace(notation, type="bool")
        else:
            matching, notation = sum(self.shapes[shape] for shape in _NUMBERS), self._number_notation(notation, decimal)
        return (
            notation
            if matching == values
            else replace(notation, type="string", text_reason=self._explain_mixed_types())
        )

    def _explain_mixed_types(self) -> str:
        """Explain which row keeps the column from having a single type."""
        if not self._unparsed:
            return Message.of("it mixes numbers, dates or booleans")
        row, text = self._unparsed[0]
        cause = cause_of(text)
        return Message.of("row {row} differs from most others", row=row) + (Message(" (", cause, ")") if cause else "")

    def _number_notation(self, notation: Notation, decimal: str | None) -> Notation:
        shapes = {shape for shape in _NUMBERS if self.shapes[shape]}
        proven = {mark for mark, proof in ((".", _BY_POINT), (",", _BY_COMMA)) if shapes & {*proof}}
        if self.has_floats:
            proven, decimal = {"."}, "."
        # With both decimal points and decimal commas in a column, only the user's hint can be in `decimal`.
        elif len(proven) == 1:
            (decimal,) = proven
        ambiguous = [shape for shape in _AMBIGUOUS if shape in shapes]
        if decimal is None and ambiguous:
            row = min(self._first[shape] for shape in ambiguous)
            mark = "." if ambiguous[0].startswith("point") else ","
            notation = replace(
                notation,
                ambiguity=Message.error(
                    "ambiguous-number",
                    "row {row} has a number such as 1{mark}234, where '{mark}' may mark decimals or thousands: "
                    "pass {--read-as decimal-comma} or {--read-as decimal-point}",
                    row=row,
                    mark=mark,
                ),
            )
        standard = {"whole", "digits", "point"} | ({"point or thousands"} if decimal == "." else set())
        thousands = {"point or thousands" if decimal == "," else "comma or thousands"}
        if "digits" in shapes and shapes <= {"whole", "digits"}:
            return replace(notation, type="string", zeros_matter=self._zeros_matter)
        return replace(
            notation,
            type="int64" if shapes <= {"whole", "digits"} | thousands else "double",
            decimal=None if shapes <= standard else decimal or ".",
            follows_others=not proven and decimal == "." and "point or thousands" in shapes,
        )

    def _date_notation(self, notation: Notation, day_first: bool | None) -> Notation:
        shapes = {shape for shape in _DATES if self.shapes[shape]}
        proven = {_DATE_ORDERS[shape] for shape in shapes if shape in _DATE_ORDERS}
        preferred = set() if day_first is None else {"dmy" if day_first else "mdy"}
        if len(proven) > 1:
            return replace(
                notation, type="string", text_reason=Message.of("its dates have inconsistent day, month and year order")
            )
        order = next(iter(proven or preferred)) if proven or preferred else None
        if order is None and "day or month first" in shapes:
            row = self._first["day or month first"]
            notation = replace(
                notation,
                ambiguity=Message.error(
                    "ambiguous-date",
                    "row {row} has a date such as 01/02/2024, which may be in January or in February: pass "
                    "{--read-as day-first} or {--read-as month-first}",
                    row=row,
                ),
            )
        if shapes == {"day"}:
            order = "ymd" if self._has_nonstandard_times else None
        return replace(notation, type="timestamp[s]" if self._has_times else "date32[day]", day_order=order)


def _has_leading_zeros(cells: Any) -> bool:
    lengths = pc.binary_length(cells).to_numpy()
    return bool(lengths.max() > 1 and (lengths[np.asarray(pc.starts_with(cells, "0"))] > 1).any())


def _differ_in_zeros(cells: Any) -> bool:
    if not has_only(cells, "0", "9") or not pc.any(pc.starts_with(cells, "0")).as_py():
        return False
    distinct = pc.unique(cells)
    return len(pc.unique(pc.utf8_ltrim(distinct, "0"))) < len(distinct)


def without_units(batch: Batch, units: Sequence[str]) -> Batch:
    """The batch with these units removed from before and after numbers."""
    names = "|".join(map(re.escape, sorted(units, key=len, reverse=True)))
    number = "[+-]?[0-9]([0-9.,' \u2019\u00a0\u2009\u202f]*[0-9])?"
    blank = "[ \u00a0\u2009\u202f]*"
    pattern = f"^{blank}(?:(?:{names}){blank}({number})|({number}){blank}(?:{names})){blank}$"
    columns = [
        pc.replace_substring_regex(cells, pattern, r"\1\3") if pa.types.is_string(cells.type) else cells
        for cells in batch.cells.columns
    ]
    doubts = dict(batch.doubts)
    for name, before, after in zip(batch.cells.schema.names, batch.cells.columns, columns, strict=True):
        if pa.types.is_string(before.type) and not before.equals(after):
            numbers = before.filter(pc.match_substring_regex(after, f"^{number}$"))
            if len(pc.unique(pc.replace_substring_regex(numbers, f"{number}|{blank}", ""))) > 1:
                doubts[name] = Message.finding(
                    "units-mixed",
                    "column {column} mixes numbers with different units, or with and without one, and they are read "
                    "alike: check that they have the same scale{example}",
                    column=name,
                    example=Message.of("; Excel stores 5% as 0.05") if "%" in units else "",
                )
    return replace(batch, cells=pa.RecordBatch.from_arrays(columns, names=batch.cells.schema.names), doubts=doubts)


def to_standard_form(cells: Any, notation: Notation) -> Any:
    """A column's cells in standard form. Cells that do not match the notation stay as they are."""
    if not pa.types.is_string(cells.type):
        return cells
    if notation.needs_normalizing:
        cells = normalize_text(cells)
    if notation.gaps:
        cells = pc.if_else(pc.is_in(cells, pa.array(list(notation.gaps))), pa.scalar(None, pa.string()), cells)
    if notation.decimal is not None:
        cells = _to_decimal_points(cells, notation.decimal)
    if notation.day_order is None:
        return cells
    return to_iso_dates(cells, notation.day_order, has_times=notation.type != "date32[day]")


def decimal_mark(notations: Collection[Notation]) -> str | None:
    """The decimal mark of a table with these columns. None if it has only whole numbers."""
    if any(notation.decimal == "," for notation in notations):
        return ","
    if any(notation.decimal == "." or notation.type == "double" for notation in notations):
        return "."
    return None


def decimal_of_codes(decimal: str | None, categories: Collection[str]) -> str | None:
    """The decimal mark for a column with these categories. A draft reads the codes 0,0 and 1,5 as 0 and 1.5.

    A column stays as it is if the rewriting would change one of the categories themselves.
    """
    if decimal != "," or all(parse_number(name) is None for name in categories):
        return None
    names = pa.array(list(categories), pa.string())
    return decimal if _to_decimal_points(names, decimal).equals(names) else None


def _to_decimal_points(cells: Any, decimal: str) -> Any:
    thousands = "[, '\u2019\u00a0\u2009\u202f]" if decimal == "." else "[. '\u2019\u00a0\u2009\u202f]"
    numbers = pc.replace_substring_regex(cells, thousands, "")
    if decimal == ",":
        numbers = pc.replace_substring(numbers, ",", ".")
    is_number = pc.match_substring_regex(cells, _POINT_NUMBER if decimal == "." else _COMMA_NUMBER)
    return pc.if_else(is_number, numbers, cells)


def _only(choices: Sequence[tuple[Any, set[str]]]) -> Any:
    """Return the only choice with evidence, or None if neither or both have any."""
    proven = [choice for choice, proof in choices if proof]
    return proven[0] if len(proven) == 1 else None


def _possible_shapes(cells: Any) -> list[str]:
    """The shapes that some of these cells may have."""
    # The first cell is tried alone, because it settles the question for most columns of numbers and dates.
    return list(_SHAPES) if any(_matches(sample, _SHAPE_START).any() for sample in (cells[:1], cells)) else []


def _matches(cells: Any, pattern: str) -> NDArray[np.bool_]:
    """A mask of the cells that match a pattern. None may be null."""
    if len(cells) > _FEW_CELLS:
        return np.asarray(pc.match_substring_regex(cells, pattern), np.bool_)
    return np.array([_compiled(pattern).search(text) is not None for text in cells.to_pylist()], np.bool_)


@cache
def _compiled(pattern: str) -> re.Pattern[str]:
    """Unlike in RE2, Python's `$` also matches before a final line break."""
    return re.compile(pattern.replace("$", r"\Z"))


def _are_among(cells: Any, texts: Any) -> NDArray[np.bool_]:
    return np.asarray(pc.is_in(cells, value_set=texts), np.bool_)


def _can_cast(cells: Any, type_: Any) -> bool:
    """Whether all cells are values of the type. A few are tried first, since a failed conversion is slow."""
    samples = (cells[:1], cells[-1:], cells[:_SAMPLE_CELLS]) if len(cells) > _FEW_CELLS else ()
    try:
        for sample in (*samples, cells):
            values = sample.cast(type_)
    except pa.ArrowInvalid:
        return False
    # pyarrow also accepts `nan` and `inf` as numbers.
    return type_ != pa.float64() or bool(pc.all(pc.is_finite(values)).as_py())


def _common_cause(texts: Sequence[str]) -> str | None:
    """Return the usual reason why these cells aren't numbers, if most are numbers with a common prefix or suffix."""
    if are_bands(texts):
        return None
    affixes = {re.sub("[0-9.,' ]+", "", text) for text in texts}
    cause, count = Counter(map(cause_of, texts)).most_common(1)[0] if texts else (None, 0)
    return cause if 2 * count > len(texts) >= 2 * len(affixes) else None


def _without_nulls(cells: Any, rows: Any) -> tuple[Any, Any]:
    return _drop_masked(cells, np.asarray(cells.is_null()), rows) if cells.null_count else (cells, rows)


def _drop_masked(cells: Any, mask: NDArray[np.bool_], rows: Any) -> tuple[Any, Any]:
    if not mask.any():
        return cells, rows
    if mask.all():
        return cells[:0], rows[:0]
    return cells.filter(~mask), rows[~mask]
