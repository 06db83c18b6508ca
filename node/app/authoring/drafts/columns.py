"""Decides how a drafted job uses each column: its kind, or why it is excluded."""

import math
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Final

import numpy as np
import pyarrow.compute as pc

from node.app.authoring.files.schemafile import RARE_ROWS
from node.app.text.units import counted
from node.base.column_names import is_named_as_count
from node.base.messages import Message
from node.base.text import unsafe_character
from node.base.time_zones import NO_ZONE
from node.base.toml_text import to_toml
from node.learning.spec.fields import TEXT_LENGTH_MAX, VALUE_MAX
from node.learning.spec.recipe import COLUMNS_MAX
from node.ledger.contracts.schemas import SchemaColumn
from node.tables import (
    DraftColumn,
    as_text,
    is_na,
    typed,
)
from node.tables.checkboxes import count_marks, is_checkbox
from node.tables.compact_dates import date_layout, times_of
from node.tables.identifiers import (
    IDENTIFIER_ROWS_MIN,
    count_distinct,
    why_code,
    why_identifier,
    why_long_code,
)
from node.tables.matcher import cell_texts, merged_spellings
from node.tables.plausible_ranges import plausible_range
from node.tables.zones import infer_zone

TEXTS_MAX: Final = 256
"""A text column with more distinct values is not categorical, except for trees."""
TEXT_CHARACTERS_MAX: Final = 128
"""A column with longer values is free text."""
ROWS_PER_CATEGORY_MIN: Final = 10
"""The fewest rows per category, on average; below it, the column is free text."""
SKEW_MAX: Final = 3.0
"""A column with a higher skewness is log-transformed, if that reduces the skew enough."""
DATE_PARTS: Final = {"date": ("month", "weekday"), "time": ("month", "weekday", "hour")}
"""The features of each type of date."""
RARE_NAMED_MAX: Final = 10
"""A shortened column's comment names its unlisted categories if it has at most this many, and otherwise counts them."""
TOO_MANY: Final = Message.of("a job can have at most {limit} columns", limit=COLUMNS_MAX)
_UNTYPED = Message.of("it has lists or binary data; if that is text, convert the file to CSV")


@dataclass(frozen=True, slots=True)
class Input:
    """The draft's entry for one column."""

    name: str
    kind: str = ""
    """`numeric`, `categorical`, `boolean` or `date`; empty if the column is unusable."""
    why_not: str = ""
    """Why the column is excluded, if it is. If `kind` is known, its entry is written commented out."""
    unit: str = ""
    categories: tuple[str, ...] = ()
    rare: tuple[str, ...] = ()
    """Rare categories, which are listed only in a comment."""
    unlisted: int = 0
    """The number of further categories, which are not even named in a comment."""
    category_rows: Mapping[str, int] = field(default_factory=dict, compare=False, repr=False)
    """The number of rows with each category. Empty for a schema."""
    open: bool = False
    """Whether other members may have categories that these rows lack."""
    checkbox: bool = False
    """Whether an empty cell of a boolean column means false."""
    missing: tuple[int | float | str, ...] = ()
    transform: str = ""
    parts: tuple[str, ...] = ()
    """The calendar parts of a date."""
    zone: str = ""
    """The time zone of a date."""
    range: tuple[str, str] | None = None
    observed: tuple[float, float] | None = None
    """The minimum and maximum in the local data."""
    typical: tuple[float, float] | None = field(default=None, compare=False)
    """See `plausible_range`."""
    remarks: tuple[str, ...] = ()
    """Comments that describe the local data."""

    @property
    def is_taken(self) -> bool:
        """Whether the job uses this column."""
        return not self.why_not

    @property
    def comments(self) -> tuple[str, ...]:
        """The `remarks`, after the number of `unlisted` categories."""
        if not self.unlisted:
            return self.remarks
        return (Message.of("less common categories that are not listed: {count:,}", count=self.unlisted), *self.remarks)


def from_cells(column: DraftColumn, cells: Any, *, keeps_flags: bool = False, splits_values: bool = False) -> Input:
    """The entry for a feature column, inferred from its values. With `keeps_flags`, 0 and 1 are boolean.

    `splits_values` is that of the model's `Drafter`.
    """
    if not column.values:
        return Input(column.name, why_not=Message.of("all values are missing"))
    if not column.types:
        return Input(column.name, why_not=_UNTYPED)
    if is_checkbox(column.name, cells, column.markers):
        return Input(column.name, "boolean", checkbox=True, remarks=(count_marks(cells).assumption,))
    distinct = count_distinct(column, cells)
    if distinct > 1 and (dates := _compact_dates(column, cells)):
        return dates
    if evidence := why_identifier(column, cells, distinct):
        # Offer no entry for text: its values would be published as categories.
        entry = _numeric(column, cells) if column.type == "integer" else Input(column.name)
        return replace(entry, why_not=identifier_reason(column.name, evidence, repeats=distinct < column.values))
    entry = _feature(column, cells, distinct, keeps_flags, splits_values)
    if distinct > 1 or not entry.kind:
        return entry
    if column.missing:
        return replace(
            entry,
            why_not=Message.of("it has only one value, and is missing in {rows}", rows=counted(column.missing, "row")),
        )
    return replace(entry, why_not=Message.of("all rows have the same value"))


def _compact_dates(column: DraftColumn, cells: Any) -> Input | None:
    """The entry for a column of dates such as 20240131, if it is one."""
    if not (layout := date_layout(column, cells)):
        return None
    if not layout.startswith("YYYY"):
        return Input(
            column.name,
            why_not=Message.of(
                "probably dates written as {layout}; write them as 2024-01-31 to use them", layout=layout
            ),
        )
    parts = DATE_PARTS["date" if layout == "YYYYMMDD" else "time"]
    remarks = (Message.of("dates written as {layout}", layout=layout), *_missing_remarks(column))
    entry = Input(column.name, "date", parts=parts, zone=NO_ZONE, remarks=remarks)
    if invalid := pc.sum(times_of(cells)[1]).as_py():
        advice = Message.of("correct them, or declare their values with --missing")
        return replace(
            entry,
            why_not=Message.of(
                "dates written as {layout}, but not in {cells}; {advice}",
                layout=layout,
                cells=counted(invalid, "cell"),
                advice=advice,
            ),
        )
    return entry


def as_label(column: DraftColumn, cells: Any) -> Input:
    """Like `by_type`, but long numbers may be dates or classes."""
    if not column.types:
        return Input(column.name, why_not=_UNTYPED)
    if dates := _compact_dates(column, cells):
        return dates
    if evidence := why_long_code(column, cells):
        return _code(column, cells, evidence, TEXTS_MAX)
    entry = by_type(column, cells, column.values)
    if entry.kind == "categorical" and (count := len(entry.category_rows)) > TEXTS_MAX:
        reason = Message.of("it has {count:,} classes, and the limit is {limit}", count=count, limit=TEXTS_MAX)
        return Input(column.name, why_not=reason)
    return entry


def identifier_reason(name: str, evidence: str, *, repeats: bool) -> str:
    """Why an identifier is excluded."""
    advice = (
        Message.of("; to hold out whole groups of rows, set held_out = {column}", column=to_toml(name))
        if repeats
        else ""
    )
    return Message.of("probably an identifier ({evidence}){advice}", evidence=evidence, advice=advice)


def _feature(column: DraftColumn, cells: Any, distinct: int, keeps_flags: bool, splits_values: bool) -> Input:
    """Like `by_type`, but an integer may be a code, a count or an amount."""
    texts_max = column.values if splits_values else TEXTS_MAX
    entry = by_type(column, cells, texts_max)
    if column.type == "number" and (evidence := why_code(column, cells)):
        return _code(column, cells, evidence, texts_max)
    if column.type != "integer":
        return entry
    if entry.kind == "boolean":
        if keeps_flags and not is_named_as_count(column.name):
            return _remarked(entry, Message.of("only 0 and 1 here; if it is a count, make it numeric"))
        return _remarked(_numeric(column, cells), Message.of("only 0 and 1 here, but numeric in case it is a count"))
    if evidence := why_code(column, cells):
        return _code(column, cells, evidence, texts_max)
    if entry.kind == "categorical":
        if is_named_as_count(column.name):
            return _remarked(_numeric(column, cells), Message.of("numeric, because its name suggests a count"))
        if splits_values:
            # As a category, a rare count would be treated as missing.
            return _remarked(
                _numeric(column, cells), Message.of("single digits; trees can split them even if they are codes")
            )
        return _remarked(entry, Message.of("a few single digits, so probably codes; if it is a count, make it numeric"))
    if distinct == column.values >= IDENTIFIER_ROWS_MIN:
        return _remarked(
            entry, Message.of("all values differ, but are spread like amounts; remove it if it is an identifier")
        )
    return entry


def _code(column: DraftColumn, cells: Any, evidence: str, texts_max: int) -> Input:
    distinct = pc.value_counts(cells.drop_null())
    texts = map(str, cell_texts(distinct.field("values")))
    spelled = Counter(dict(zip(texts, distinct.field("counts").to_pylist(), strict=True)))
    counts = dict(sorted(merged_spellings(spelled).items()))
    reason = Message.of("a code, not a quantity ({evidence})", evidence=evidence)
    if len(counts) > min(texts_max, column.values / ROWS_PER_CATEGORY_MIN):
        advice = Message.of("group them, such as by their first digits")
        return Input(
            column.name,
            why_not=Message.of(
                "{reason}, with too many values for categories ({count:,}); {advice}",
                reason=reason,
                count=len(counts),
                advice=advice,
            ),
        )
    return _remarked(categorical(column, counts), reason)


def _remarked(entry: Input, remark: str) -> Input:
    return replace(entry, remarks=(remark, *entry.remarks))


def _value_counts(texts: Any) -> dict[str, int]:
    """The number of rows with each value, in sorted order."""
    return dict(sorted((entry["values"], entry["counts"]) for entry in pc.value_counts(texts.drop_null()).to_pylist()))


def without_unsafe_text(column: Input) -> Input:
    """Remove what a recipe would reject: long names, and names and values with control characters."""
    if character := unsafe_character(column.name):
        escaped = column.name.encode("unicode_escape").decode()
        return Input(
            escaped,
            why_not=Message.of("its name contains the control character {character}; rename it", character=character),
        )
    if len(column.name) > TEXT_LENGTH_MAX:
        reason = Message.of("its name has more than {limit} characters; rename it", limit=TEXT_LENGTH_MAX)
        return Input(column.name, why_not=reason)
    unsafe = {value: found for value in (*column.categories, *column.rare) if (found := unsafe_character(value))}
    if not unsafe:
        return column
    problem = Message.of(
        "{values} with a control character, such as {character}",
        values=counted(len(unsafe), "value"),
        character=next(iter(unsafe.values())),
    )
    categories = tuple(value for value in column.categories if value not in unsafe)
    if not categories:
        return Input(column.name, why_not=Message.of("it has {problem}; remove those characters", problem=problem))
    rare = tuple(value for value in column.rare if value not in unsafe)
    return _remarked(
        replace(column, categories=categories, rare=rare), Message.of("not listed: {problem}", problem=problem)
    )


def by_type(column: DraftColumn, cells: Any, texts_max: int = TEXTS_MAX) -> Input:
    """The entry that follows from the type and values of a column, whether it is a feature or the label."""
    if column.type in DATE_PARTS:
        zone, remark = infer_zone(cells)
        entry = Input(column.name, "date", parts=DATE_PARTS[column.type], zone=zone, remarks=_missing_remarks(column))
        return _remarked(entry, remark) if remark else entry
    if column.type == "boolean" or (column.type == "integer" and (column.least, column.most) == (0, 1)):
        return Input(column.name, "boolean", remarks=_missing_remarks(column))
    if column.categories:
        return categorical(column, {category: column.rows_of(category) for category in column.categories})
    return _numeric(column, cells) if column.type in ("integer", "number") else _text(column, cells, texts_max)


def _text(column: DraftColumn, cells: Any, texts_max: int) -> Input:
    _, wrong = typed("number", cells)
    non_numeric = pc.sum(wrong).as_py() or 0
    if 2 * non_numeric < column.values:
        advice = Message.of(
            "fix them with {lepton data convert}, or declare the column numeric and list them in `missing`"
        )
        return Input(
            column.name,
            why_not=Message.of(
                "mostly numeric, but not in {count:,} of {total:,} cells; {advice}",
                count=non_numeric,
                total=column.values,
                advice=advice,
            ),
        )
    counts = _value_counts(as_text(cells))
    if len(counts) > min(texts_max, column.values / ROWS_PER_CATEGORY_MIN):
        return Input(
            column.name, why_not=Message.of("probably free text (distinct values: {count:,})", count=len(counts))
        )
    return categorical(column, counts)


def categorical(column: DraftColumn, counts: dict[str, int]) -> Input:
    """The entry for a categorical column, given the number of rows in each category."""
    if max(map(len, counts)) > TEXT_CHARACTERS_MAX:
        return Input(
            column.name,
            why_not=Message.of("probably free text (values longer than {limit} characters)", limit=TEXT_CHARACTERS_MAX),
        )
    merged = merged_spellings(Counter(counts), list(filter(is_na, counts)))
    if len(merged) < len(counts):
        counts = dict(sorted(merged.items()))
    common = tuple(category for category, rows in counts.items() if rows >= RARE_ROWS)
    rare = tuple(category for category, rows in counts.items() if rows < RARE_ROWS)
    remarks = _missing_remarks(column)
    return Input(
        column.name, "categorical", categories=common, rare=rare, category_rows=counts, open=True, remarks=remarks
    )


def _numeric(column: DraftColumn, cells: Any) -> Input:
    values, _ = typed("number", cells)
    numbers = np.asarray(values.drop_null(), np.float64)
    if np.abs(numbers).max() > VALUE_MAX:
        return Input(column.name, why_not=Message.of("it has values beyond ±1e30; use a larger unit"))
    remarks = list(_missing_remarks(column))
    remarks.append(Message.of("range in your data: {low:.6g} to {high:.6g}", low=numbers.min(), high=numbers.max()))
    transform = "signed_log" if _needs_log(numbers) else ""
    observed = (float(numbers.min()), float(numbers.max()))
    entry = Input(column.name, "numeric", transform=transform, observed=observed, remarks=tuple(remarks))
    return replace(entry, typical=plausible_range(column.name, numbers))


def with_range(column: Input) -> Input:
    """Give a numeric column the range that a private job needs, rounded outwards to hide the exact extremes."""
    if column.range or column.observed is None or not 0 < (width := column.observed[1] - column.observed[0]) < math.inf:
        return column
    step = 10.0 ** math.floor(math.log10(width))
    low, high = math.floor(column.observed[0] / step) * step, math.ceil(column.observed[1] / step) * step
    remark = Message.of("the range is rounded from your rows: replace it with limits that are public knowledge")
    return replace(column, range=(f"{low:.15g}", f"{high:.15g}"), remarks=(remark, *column.remarks))


def with_zone(column: Input, zone: str) -> Input:
    """Give a date the zone that the proposer named, without the remarks on the inferred one."""
    return replace(column, zone=zone, remarks=tuple(remark for remark in column.remarks if "zone" not in remark))


def _needs_log(numbers: np.ndarray[Any, Any]) -> bool:
    """Whether the values are heavily skewed and a log transform would fix that."""
    return _skew(numbers) > SKEW_MAX > 2 * _skew(np.sign(numbers) * np.log1p(np.abs(numbers)))


def _skew(numbers: np.ndarray[Any, Any]) -> float:
    deviation = numbers - numbers.mean()
    spread = np.sqrt(np.mean(deviation**2))
    return 0.0 if spread == 0 else abs(float(np.mean(np.square(scaled := deviation / spread) * scaled)))


def _missing_remarks(column: DraftColumn) -> tuple[str, ...]:
    total = column.values + column.missing
    return (
        (Message.of("missing in your data: {count:,} of {total:,} rows", count=column.missing, total=total),)
        if column.missing
        else ()
    )


def markers_to_missing(column: Input, texts: Collection[str]) -> Input:
    """Move missing-value markers from the column's categories to `missing`."""
    if column.kind != "categorical":
        return column
    # In a column of words, ND may be North Dakota; in a column of numeric codes, it marks a missing value.
    are_codes = all(category.isdigit() for category in column.categories)
    markers = tuple(sorted(text for text in texts if is_na(text) and (are_codes or not text.isalpha())))
    if "+" in column.categories and "-" in markers:
        # A negative test result.
        markers = tuple(marker for marker in markers if marker != "-")
        if "-" not in (*column.categories, *column.rare):
            column = replace(column, categories=(*column.categories, "-"))
    categories, rare = (
        tuple(value for value in values if value not in markers) for values in (column.categories, column.rare)
    )
    if not categories:
        return Input(column.name, why_not=Message.of("every value occurs in fewer than {count} rows", count=RARE_ROWS))
    return replace(column, categories=categories, rare=rare, missing=markers)


def from_schema(column: SchemaColumn) -> Input:
    """The entry for a column of a schema."""
    if column.categories:
        return Input(column.name, "categorical", categories=column.categories)
    if column.type == "boolean":
        return Input(column.name, "boolean")
    if column.type in DATE_PARTS:
        remarks = (
            ('if the times have offsets, name their zone, such as "Europe/Berlin"',) if column.type == "time" else ()
        )
        return Input(column.name, "date", parts=DATE_PARTS[column.type], zone=NO_ZONE, remarks=remarks)
    if column.type not in ("integer", "number"):
        return Input(column.name, why_not="free text (no categories in the schema)")
    ends = None if column.least is None or column.most is None else (column.least, column.most)
    return Input(column.name, "numeric", unit=column.unit, range=ends)


def within_column_limit(inputs: Sequence[Input], limit: int, needed: Collection[str]) -> tuple[Input, ...]:
    """Exclude the columns beyond `limit`. The `needed` ones get their places first."""
    taken = [column.name for column in inputs if column.is_taken]
    over = set(sorted(taken, key=lambda name: name not in needed)[limit:])
    return tuple(replace(column, why_not=TOO_MANY) if column.name in over else column for column in inputs)


def most_common(column: Input, limit: int) -> Input:
    """List only this many categories. A closed column, as from a schema, keeps all of them."""
    if not column.open:
        return column
    kept = set(sorted(column.categories, key=lambda name: -column.category_rows.get(name, 0))[:limit])
    unlisted = len(column.categories) - len(kept) + len(column.rare)
    if len(kept) == len(column.categories) and unlisted <= RARE_NAMED_MAX:
        return column
    categories = tuple(name for name in column.categories if name in kept)
    return replace(column, categories=categories, rare=(), unlisted=column.unlisted + unlisted)
