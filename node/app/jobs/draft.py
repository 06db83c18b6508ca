"""Drafts a job file from a table or a schema, for the proposer to edit.

The draft explains why each excluded column was left out. Statistics about the rows appear only in comments, which are
not published. The daemon never imports this module, because it reads raw data.
"""

import math
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, replace
from difflib import get_close_matches
from pathlib import Path
from typing import Any, Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from node.app.formats.schemafile import RARE_ROWS, quoted
from node.app.jobs import draft_templates as templates
from node.base.errors import ExplainedError
from node.base.ports import LearnerError
from node.learning.data.survival import times_and_events
from node.learning.data.table import survival_labels
from node.learning.spec.recipe import COLUMNS_MAX, SURVIVAL_NOT_PRIVATE, Survival
from node.ledger.contracts.schemas import SchemaColumn
from node.tables import (
    NA_VALUES,
    DraftColumn,
    Rows,
    as_text,
    draft_columns,
    file_source,
    is_na,
    open_rows,
    parse_read_as,
    plain,
    typed,
)
from node.tables.matching import match_names

TEXTS_MAX: Final = 256
"""A text column with more distinct values is not categorical."""
TEXT_CHARACTERS_MAX: Final = 128
"""A column with longer values is free text."""
ROWS_PER_CATEGORY_MIN: Final = 10
"""The fewest rows per category, on average; below it, the column is free text."""
IDENTIFIER_ROWS_MIN: Final = 20
"""Below this many rows, an integer column may have all-distinct values without being an identifier."""
SKEW_MAX: Final = 3.0
"""A column with a higher skewness is log-transformed, if that reduces the skew enough."""
LOGISTIC_ROWS_MAX: Final = 2_000
"""With more rows, the draft uses an MLP instead of logistic regression."""


class JobDraftError(ExplainedError):
    """A job cannot be drafted from this input."""


@dataclass(frozen=True, slots=True)
class Input:
    """The draft's entry for one column."""

    name: str
    kind: str = ""
    """`numeric`, `categorical` or `boolean`; empty if the column is unusable."""
    why_not: str = ""
    """Why the column is excluded, if it is. If `kind` is known, its entry is written commented out."""
    unit: str = ""
    categories: tuple[str, ...] = ()
    rare: tuple[str, ...] = ()
    """Rare categories, which are listed only in a comment."""
    missing: tuple[int | float | str, ...] = ()
    transform: str = ""
    range: tuple[str, str] | None = None
    observed: tuple[float, float] | None = None
    """The minimum and maximum in the local data."""
    remarks: tuple[str, ...] = ()
    """Comments that describe the local data."""

    @property
    def is_taken(self) -> bool:
        """Whether the job uses this column."""
        return not self.why_not


@dataclass(frozen=True, slots=True)
class JobDraft:
    """A job file to be edited."""

    inputs: tuple[Input, ...]
    """All columns except the label, including the excluded ones."""
    notes: tuple[str, ...]
    """How the file was read."""
    rows: int | None
    """None for a schema."""
    label: Input
    """The column to predict; `boolean` for a column of 0 and 1."""
    event: str | None = None
    """The event column of a survival job, whose `label` is the time."""

    def text(self, *, source: str, out: str, name: str, purpose: str, epsilon: float | None = None) -> str:
        """The file's content. With `epsilon`, the job is differentially private."""
        label, inputs = self.label, self.inputs
        # Regression gradients are unbounded, so they need a lower learning rate to avoid diverging.
        is_regression = label.kind == "numeric"
        if self.event is not None:
            if epsilon is not None:
                raise JobDraftError(f"{SURVIVAL_NOT_PRIVATE}; draft it without --epsilon")
            settings, privacy = templates.COX, ""
        elif epsilon is None:
            is_small = self.rows is None or self.rows <= LOGISTIC_ROWS_MAX
            settings = templates.LOGISTIC.format(rate=0.01 if is_regression else 0.1) if is_small else templates.MLP
            privacy = templates.NOT_PRIVATE
        else:
            label, inputs = _with_range(label), tuple(map(_with_range, inputs))
            settings = templates.PRIVATE_LOGISTIC.format(rate=0.05 if is_regression else 0.4)
            privacy = templates.PRIVACY.format(
                epsilon=repr(epsilon), warning=templates.PUBLIC_KNOWLEDGE.replace(". ", ".\n# ")
            )
        head = templates.HEAD.format(
            source=source,
            out=out,
            name=quoted(name),
            purpose=quoted(purpose),
            rounds=20 if epsilon is None else 15,
            patience=templates.PATIENCE if epsilon is None else "",
            privacy=privacy,
            label=_label_lines(label, self.event),
            settings=settings,
        )
        return head + "".join(f"\n{_entry(column)}" for column in inputs)


def draft_from_rows(
    path: Path,
    label: str,
    *,
    event: str | None = None,
    read_as: Sequence[str] = (),
    progress: Callable[[int], None] = lambda _bytes: None,
) -> JobDraft:
    """Draft a job from a table file. Raises `JobDraftError`, `TableError`."""
    source, choice = file_source(path), parse_read_as(read_as)
    rows = open_rows(source, read_as=choice)
    label = _column_named(path.name, label, rows.names)
    event = _event_named(path.name, event, label, rows.names)
    batches = []
    for batch in rows.batches:
        if batch.broken:
            raise JobDraftError(f"{path.name}, row {batch.broken[0].row}: {batch.broken[0].reason}")
        batches.append(batch)
        progress(batch.read_bytes)
    if not any(len(batch.cells) for batch in batches):
        raise JobDraftError(f"{path.name} has no rows after the header")
    table = pa.Table.from_batches([batch.cells for batch in batches])
    seen = {column.name: column for column in draft_columns(replace(rows, batches=iter(batches)))}
    if event is None:
        predicted = _label(seen.pop(label), plain(table[label].combine_chunks()))
    else:
        predicted = _time_label(label, event, table, np.concatenate([batch.rows for batch in batches]))
        del seen[label], seen[event]
    inputs = [_from_cells(column, plain(table[name].combine_chunks())) for name, column in seen.items()]
    # Training does not detect missing-value markers in categorical columns, so the draft lists them in `missing`.
    named = [column.name for column in inputs if column.kind == "categorical"]
    keep_markers = dict.fromkeys(named, NA_VALUES)
    texts = _texts(open_rows(source, columns=named, texts=keep_markers, only=True, read_as=choice))
    inputs = [_markers_to_missing(column, texts.get(column.name, ())) for column in inputs]
    return JobDraft(_within_column_limit(inputs), rows.notes, table.num_rows, predicted, event)


def draft_from_schema(schema: str, columns: Sequence[SchemaColumn], label: str, event: str | None = None) -> JobDraft:
    """Draft a job from a schema. Raises `JobDraftError`."""
    label = _column_named(schema, label, [column.name for column in columns])
    event = _event_named(schema, event, label, [column.name for column in columns])
    targets = {column.name: _label_of_schema(column) for column in columns if column.name in (label, event)}
    if event is not None and targets[label].kind != "numeric":
        raise JobDraftError(f"cannot use {label} as the time: it is not numeric in the schema")
    if event is not None and targets[event].kind == "categorical":
        raise JobDraftError(f"cannot use {event} as the event: it must be 1 (observed) or 0 (censored)")
    inputs = [_from_schema(column) for column in columns if column.name not in targets]
    return JobDraft(_within_column_limit(inputs), (), None, targets[label], event)


def _column_named(where: str, label: str, names: Sequence[str]) -> str:
    """The column that matches `label`, as it is spelled in the data. Raises `JobDraftError`."""
    if matching := match_names([label], names):
        return next(iter(matching))
    closest = get_close_matches(label, names, n=1, cutoff=0)
    raise JobDraftError(f"{where} has no column {label!r}; the closest one is {closest[0]!r}")


def _event_named(where: str, event: str | None, label: str, names: Sequence[str]) -> str | None:
    if event is not None and (event := _column_named(where, event, names)) == label:
        raise JobDraftError(f"the label and the event are both {label}; the label must be the column with the time")
    return event


def _time_label(label: str, event: str, table: Any, rows: np.ndarray[Any, Any]) -> Input:
    """The entry for a survival job's time, validated as training will validate it. Raises `JobDraftError`."""
    try:
        labels = survival_labels(Survival.model_construct(kind="survival", name=label, event=event), table, rows)
    except LearnerError as error:
        raise JobDraftError(str(error)) from error
    events = times_and_events(labels)[1]
    return Input(label, "numeric", remarks=(f"events in your data: {events.sum():,} of {len(events):,} rows",))


def _label(column: DraftColumn, cells: Any) -> Input:
    """The entry for the label column. Raises `JobDraftError` if the column cannot be a label."""
    if column.missing:
        total = column.values + column.missing
        raise JobDraftError(
            f"the label {column.name} is missing in {column.missing:,} of {total:,} rows; remove those rows"
        )
    entry = _by_type(column, cells) if column.values else Input(column.name, why_not="all values are missing")
    if entry.kind == "boolean" and column.type != "integer":
        # Treat yes/no as classes: only 0/1 makes clear which class is the positive one.
        entry = _categorical(column, dict(sorted((column.counts or {}).items())))
    if not entry.is_taken or pc.count_distinct(cells).as_py() == 1:
        reason = entry.why_not or "all rows have the same value"
        raise JobDraftError(
            f"cannot use {column.name} as the label: {reason}. Choose a 0/1, categorical or numeric column"
        )
    if entry.kind == "boolean":
        ones = pc.sum(typed("integer", cells)[0]).as_py()
        return replace(entry, remarks=(f"positive in your data: {ones:,} of {column.values:,} rows",))
    return replace(entry, missing=())


def _label_of_schema(column: SchemaColumn) -> Input:
    entry = _from_schema(column)
    if not entry.is_taken:
        reason = f"its type in the schema is {column.type}, without categories"
        raise JobDraftError(f"cannot use {column.name} as the label: {reason}. Choose another column")
    is_binary = set(column.categories) == {"0", "1"} or entry.range == ("0", "1")
    return Input(column.name, "boolean") if is_binary else entry


def _label_lines(label: Input, event: str | None) -> str:
    """The `label` setting and its comments."""
    if event is not None:
        lines = [
            f'label = {{ kind = "survival", name = {quoted(label.name)}, event = {quoted(event)} }}',
            "# `name` is the time to the event or the last follow-up; `event` is 1 if observed and 0 if censored",
        ]
    elif label.kind == "boolean":
        lines = [f"label = {quoted(label.name)}    # the column to predict (0 or 1)"]
    else:
        fields = _lines(replace(label, rare=(), transform="", remarks=()))[1:]
        fields += [f"transform = {quoted(label.transform)}"] * bool(label.transform)
        lines = [f"label = {{ {', '.join(fields)} }}    # the column to predict"]
    if label.rare:
        lines.append(f"# rare classes (fewer than {RARE_ROWS} rows): {', '.join(map(quoted, label.rare))}")
        lines.append("# Add them to the categories, or remove their rows.")
    return "\n".join([*lines, *(f"# {remark}" for remark in label.remarks)])


def _from_cells(column: DraftColumn, cells: Any) -> Input:
    """The entry for a feature column, inferred from its values."""
    if not column.values:
        return Input(column.name, why_not="all values are missing")
    entry = _by_type(column, cells)
    distinct = pc.count_distinct(cells).as_py()
    if distinct == 1 and entry.kind:
        return replace(entry, why_not="all rows have the same value")
    # Floating-point measurements are often all distinct, so they don't count as identifiers.
    if distinct == column.values >= IDENTIFIER_ROWS_MIN and column.type in ("integer", "text"):
        return replace(entry, why_not=f"probably an identifier (all {distinct:,} values are distinct)")
    return entry


def _by_type(column: DraftColumn, cells: Any) -> Input:
    if column.type in ("date", "time"):
        return Input(
            column.name, why_not="dates and times are not supported; convert to a number, such as an age in days"
        )
    if column.type == "boolean" or (column.type == "integer" and (column.least, column.most) == (0, 1)):
        return Input(column.name, "boolean", remarks=_missing_remarks(column))
    if column.categories:
        return _categorical(column, {category: column.rows_of(category) for category in column.categories})
    return _numeric(column, cells) if column.type in ("integer", "number") else _text(column, cells)


def _text(column: DraftColumn, cells: Any) -> Input:
    _, wrong = typed("number", cells)
    non_numeric = pc.sum(wrong).as_py() or 0
    if 2 * non_numeric < column.values:
        advice = "fix them with lepton data convert, or declare the column numeric and list them in `missing`"
        return Input(
            column.name, why_not=f"mostly numeric, but not in {non_numeric:,} of {column.values:,} cells; {advice}"
        )
    counts = {entry["values"]: entry["counts"] for entry in pc.value_counts(as_text(cells)).to_pylist()}
    counts.pop(None, None)
    if len(counts) > min(TEXTS_MAX, column.values / ROWS_PER_CATEGORY_MIN):
        return Input(column.name, why_not=f"probably free text (distinct values: {len(counts):,})")
    return _categorical(column, dict(sorted(counts.items())))


def _categorical(column: DraftColumn, counts: dict[str, int]) -> Input:
    if max(map(len, counts)) > TEXT_CHARACTERS_MAX:
        return Input(column.name, why_not=f"probably free text (values longer than {TEXT_CHARACTERS_MAX} characters)")
    common = tuple(category for category, rows in counts.items() if rows >= RARE_ROWS)
    rare = tuple(category for category in counts if category not in common)
    return Input(column.name, "categorical", categories=common, rare=rare, remarks=_missing_remarks(column))


def _numeric(column: DraftColumn, cells: Any) -> Input:
    values, _ = typed("number", cells)
    numbers = np.asarray(values.drop_null(), np.float64)
    remarks = list(_missing_remarks(column))
    sentinel = _missing_sentinel(numbers)
    missing: tuple[int | float, ...] = ()
    if sentinel is not None:
        is_sentinel = numbers == sentinel
        missing = (int(sentinel) if sentinel == int(sentinel) else sentinel,)
        remarks.append(f"{missing[0]} probably means missing: it is an outlier in {is_sentinel.sum():,} rows")
        numbers = numbers[~is_sentinel]
    remarks.append(f"range in your data: {numbers.min():.6g} to {numbers.max():.6g}")
    transform = "signed_log" if _needs_log(numbers) else ""
    observed = (float(numbers.min()), float(numbers.max()))
    return Input(
        column.name, "numeric", missing=missing, transform=transform, observed=observed, remarks=tuple(remarks)
    )


def _with_range(column: Input) -> Input:
    """Give a numeric column the range that a private job needs, rounded outwards to hide the exact extremes."""
    if column.range or column.observed is None or not 0 < (width := column.observed[1] - column.observed[0]) < math.inf:
        return column
    step = 10.0 ** math.floor(math.log10(width))
    low, high = math.floor(column.observed[0] / step) * step, math.ceil(column.observed[1] / step) * step
    remark = "the range is rounded from your rows: replace it with limits that are public knowledge"
    return replace(column, range=(f"{low:.15g}", f"{high:.15g}"), remarks=(remark, *column.remarks))


def _missing_sentinel(numbers: np.ndarray[Any, Any]) -> float | None:
    """Detect a missing-value sentinel: a repeated extreme far from the rest, such as a cholesterol of 0 or 999."""
    for end, rest in (
        (numbers.min(), numbers[numbers > numbers.min()]),
        (numbers.max(), numbers[numbers < numbers.max()]),
    ):
        if len(numbers) - len(rest) < RARE_ROWS or len(rest) < IDENTIFIER_ROWS_MIN:
            continue
        low, high = np.quantile(rest, (0.25, 0.75))
        if 0 < high - low < np.abs(rest - end).min():
            return float(end)
    return None


def _needs_log(numbers: np.ndarray[Any, Any]) -> bool:
    """Whether the values are heavily skewed and a log transform would fix that."""
    return _skew(numbers) > SKEW_MAX > 2 * _skew(np.sign(numbers) * np.log1p(np.abs(numbers)))


def _skew(numbers: np.ndarray[Any, Any]) -> float:
    deviation = numbers - numbers.mean()
    spread = np.sqrt(np.mean(deviation**2))
    return 0.0 if spread == 0 else abs(float(np.mean((deviation / spread) ** 3)))


def _missing_remarks(column: DraftColumn) -> tuple[str, ...]:
    total = column.values + column.missing
    return (f"missing in your data: {column.missing:,} of {total:,} rows",) if column.missing else ()


def _texts(rows: Rows) -> dict[str, set[str]]:
    """The distinct strings in each column."""
    texts: dict[str, set[str]] = {name: set() for name in rows.names}
    for batch in rows.batches:
        for name, cells in zip(batch.cells.schema.names, batch.cells.columns, strict=True):
            texts[name].update(text for text in pc.unique(as_text(plain(cells))).to_pylist() if text)
    return texts


def _markers_to_missing(column: Input, texts: Collection[str]) -> Input:
    """Move missing-value markers from the column's categories to `missing`."""
    if column.kind != "categorical":
        return column
    # In a column of words, ND may be North Dakota; in a column of numeric codes, it marks a missing value.
    are_codes = all(category.isdigit() for category in column.categories)
    markers = tuple(sorted(text for text in texts if is_na(text) and (are_codes or not text.isalpha())))
    categories, rare = (
        tuple(value for value in values if value not in markers) for values in (column.categories, column.rare)
    )
    if not categories:
        return Input(column.name, why_not=f"every value occurs in fewer than {RARE_ROWS} rows")
    return replace(column, categories=categories, rare=rare, missing=markers)


def _from_schema(column: SchemaColumn) -> Input:
    if column.categories:
        return Input(column.name, "categorical", categories=column.categories)
    if column.type == "boolean":
        return Input(column.name, "boolean")
    if column.type not in ("integer", "number"):
        reason = (
            "free text (no categories in the schema)" if column.type == "text" else "dates and times are not supported"
        )
        return Input(column.name, why_not=reason)
    ends = None if column.least is None or column.most is None else (column.least, column.most)
    return Input(column.name, "numeric", unit=column.unit, range=ends)


def _within_column_limit(inputs: Sequence[Input]) -> tuple[Input, ...]:
    """Exclude the columns beyond `COLUMNS_MAX`."""
    over = [column.name for column in inputs if column.is_taken][COLUMNS_MAX:]
    too_many = f"a job can have at most {COLUMNS_MAX} columns"
    return tuple(replace(column, why_not=too_many) if column.name in over else column for column in inputs)


def _entry(column: Input) -> str:
    """The column's TOML, commented out if it is excluded."""
    lines = _lines(column) if column.kind else []
    if column.is_taken:
        return "\n".join(lines) + "\n"
    head = f"Excluded {quoted(column.name)}: {column.why_not}."
    more = " To include it, uncomment:" if lines else ""
    return "\n".join(f"# {line}" for line in [head + more, *lines]) + "\n"


def _lines(column: Input) -> list[str]:
    lines = ["[[recipe.columns]]", f"kind = {quoted(column.kind)}", f"name = {quoted(column.name)}"]
    if column.unit:
        lines.append(f"unit = {quoted(column.unit)}")
    if column.categories:
        lines.append(f"categories = [{', '.join(map(quoted, column.categories))}]")
    if column.rare:
        rare = ", ".join(map(quoted, column.rare))
        lines.append(f"# rare categories (fewer than {RARE_ROWS} rows): {rare}")
        lines.append(
            "# Add those that are not sensitive. A member cannot take part if most of its values are unlisted."
        )
    if column.missing:
        lines.append(f"missing = [{', '.join(map(quoted, column.missing))}]")
    if column.transform:
        lines.append(f"transform = {quoted(column.transform)}    # the values are heavily skewed")
    if column.range:
        lines.append(f"range = [{', '.join(column.range)}]")
    return [*lines, *(f"# {remark}" for remark in column.remarks)]
