"""The first draft of a job file, out of a table's rows or out of a schema, for its proposer to edit.

The draft says why each column is in it or not. Facts about the rows stand only in comments, which are not proposed. The
daemon never loads this module, because it looks at rows.
"""

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, replace
from difflib import get_close_matches
from pathlib import Path
from typing import Any, Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from node.app.formats.schemafile import RARE_ROWS, quoted
from node.base.errors import ExplainedError
from node.learning.spec.recipe import COLUMNS_MAX
from node.ledger.contracts.schemas import SchemaColumn
from node.tables import (
    GAPS,
    DraftColumn,
    Rows,
    as_text,
    draft_columns,
    file_source,
    is_gap,
    open_rows,
    parse_read_as,
    plain,
    typed,
)
from node.tables.matching import match_names

TEXTS_MAX: Final = 256
"""A text column with more distinct values is not categorical."""
TEXT_CHARACTERS_MAX: Final = 128
"""Longer texts are sentences."""
ROWS_OF_EACH: Final = 10
"""The fewest rows per category, on average; below it, the column is free text."""
IDENTIFIER_ROWS_MIN: Final = 20
"""In fewer rows whole numbers that measure something may well all differ."""
SKEW_MAX: Final = 3.0
"""Above this skewness, numbers span orders of magnitude, and their logarithm is trained on."""
LOGISTIC_ROWS_MAX: Final = 2_000
"""A member with more rows proposes a perceptron."""

_HEAD = """\
# A draft from {source}: read every line before you propose it.
# All members will see for ever what stands here: names, categories, values and ranges. They never see the comments,
# which tell of your rows. Every member needs each of these columns; it may be empty there. To a numeric one you may add
# unit = "mg/dl" and range = [0, 1000], what makes sense for everybody: rows in another unit are noticed then.
# Try it on your rows: lepton job check {out} --data FILE. Then: lepton job propose {out}
name = {name}
purpose = {purpose}    # data that were granted for another purpose are not trained on
rounds = {rounds}
patience = 10    # end after so many rounds without a better model
# participants = ["north", "south"]    # without it all members take part

[recipe]
{label}
held_out = true    # each member keeps a fifth of its rows out of training, to judge every round's model by them
seed = 0

{settings}"""

_LOGISTIC = """\
[recipe.model]
kind = "logistic"    # for few rows. For thousands at each member: kind = "mlp", hidden = [32, 16]

[recipe.training]    # in each round, at each member
epochs = 5
batch_rows = 16
optimiser = "sgd"
learning_rate = {rate}
learning_rate_decay = 0.95
weight_decay = 0.01
"""
_PERCEPTRON = """\
[recipe.model]
kind = "mlp"    # a small perceptron. For few rows: kind = "logistic", without hidden
hidden = [32, 16]

[recipe.training]    # in each round, at each member
epochs = 1
batch_rows = 64
optimiser = "adam"
learning_rate = 0.003
learning_rate_decay = 0.9
weight_decay = 0.1
"""


class JobDraftError(ExplainedError):
    """No job can be drafted from this; the text says what to do."""


@dataclass(frozen=True, slots=True)
class Input:
    """What a draft says of one column."""

    name: str
    kind: str = ""
    """`numeric`, `categorical` or `boolean`; empty where it can be none of them."""
    why_not: str = ""
    """Why it is left out, if it is. If `kind` is known, its lines are written as comments to uncomment."""
    unit: str = ""
    categories: tuple[str, ...] = ()
    rare: tuple[str, ...] = ()
    """Categories that a comment names alone."""
    missing: tuple[int | float | str, ...] = ()
    transform: str = ""
    range: tuple[str, str] | None = None
    remarks: tuple[str, ...] = ()
    """Comments on what these rows hold."""

    @property
    def is_taken(self) -> bool:
        """Whether the draft has it among the job's columns."""
        return not self.why_not


@dataclass(frozen=True, slots=True)
class JobDraft:
    """A job file to be edited."""

    inputs: tuple[Input, ...]
    """All columns but the label, those that are left out too."""
    notes: tuple[str, ...]
    """How the file was read."""
    rows: int | None
    """None for a schema."""
    label: Input
    """What is predicted; `boolean` for a column of 0 and 1."""

    def text(self, *, source: str, out: str, name: str, purpose: str) -> str:
        """The file's content."""
        is_small = self.rows is None or self.rows <= LOGISTIC_ROWS_MAX
        head = _HEAD.format(
            source=source,
            out=out,
            name=quoted(name),
            purpose=quoted(purpose),
            rounds=20,
            label=_label_lines(self.label),
            # Unlike errors of probabilities, errors of numbers have no bound, so that long steps may diverge.
            settings=_LOGISTIC.format(rate=0.01 if self.label.kind == "numeric" else 0.1) if is_small else _PERCEPTRON,
        )
        return head + "".join(f"\n{_entry(column)}" for column in self.inputs)


def draft_from_rows(
    path: Path, label: str, *, read_as: Sequence[str] = (), progress: Callable[[int], None] = lambda _bytes: None
) -> JobDraft:
    """What the rows of a file suggest. Raises `JobDraftError`, `TableError`."""
    source, choice = file_source(path), parse_read_as(read_as)
    rows = open_rows(source, read_as=choice)
    label = _column_named(path.name, label, rows.names)
    batches = []
    for batch in rows.batches:
        if batch.broken:
            raise JobDraftError(f"{path.name}, row {batch.broken[0].row}: {batch.broken[0].words}")
        batches.append(batch)
        progress(batch.read_bytes)
    if not any(len(batch.cells) for batch in batches):
        raise JobDraftError(f"{path.name} has no rows below the names of its columns")
    table = pa.Table.from_batches([batch.cells for batch in batches])
    seen = {column.name: column for column in draft_columns(replace(rows, batches=iter(batches)))}
    predicted = _label(seen.pop(label), plain(table[label].combine_chunks()))
    inputs = [_from_cells(column, plain(table[name].combine_chunks())) for name, column in seen.items()]
    # Training does not recognise marks of gaps among categories, so the draft lists them in `missing`.
    named = [column.name for column in inputs if column.kind == "categorical"]
    as_they_are = dict.fromkeys(named, GAPS)
    texts = _texts(open_rows(source, columns=named, texts=as_they_are, only=True, read_as=choice))
    inputs = [_marks_to_missing(column, texts.get(column.name, ())) for column in inputs]
    return JobDraft(_within_column_limit(inputs), rows.notes, table.num_rows, predicted)


def draft_from_schema(schema: str, columns: Sequence[SchemaColumn], label: str) -> JobDraft:
    """What a schema says of its columns. Raises `JobDraftError`."""
    label = _column_named(schema, label, [column.name for column in columns])
    (predicted,) = (_label_of_schema(column) for column in columns if column.name == label)
    inputs = [_from_schema(column) for column in columns if column.name != label]
    return JobDraft(_within_column_limit(inputs), (), None, predicted)


def _column_named(where: str, label: str, names: Sequence[str]) -> str:
    """The column that `label` means, in its own spelling. Raises `JobDraftError`."""
    if matching := match_names([label], names):
        return next(iter(matching))
    closest = get_close_matches(label, names, n=1, cutoff=0)
    raise JobDraftError(f"{where} has no column {label!r}; the closest one is {closest[0]!r}")


def _label(column: DraftColumn, cells: Any) -> Input:
    """What is predicted. Raises `JobDraftError` with what to do."""
    if column.missing:
        raise JobDraftError(f"{column.missing:,} rows have no {column.name}, which is to be predicted: take them out")
    found = _by_type(column, cells) if column.values else Input(column.name, why_not="it has no values here")
    if found.kind == "boolean" and column.type != "integer":
        # Yes and no are classes: of 0 and 1 alone it is known which of them is asked for.
        found = _categorical(column, dict(sorted((column.counts or {}).items())))
    if not found.is_taken or pc.count_distinct(cells).as_py() == 1:
        why = found.why_not or "all rows have the same value"
        raise JobDraftError(f"{column.name} cannot be predicted: {why}. Name a column of 0 and 1, classes or numbers")
    if found.kind == "boolean":
        ones = pc.sum(typed("integer", cells)[0]).as_py()
        return replace(found, remarks=(f"here {ones:,} of {column.values:,} rows have 1",))
    return replace(found, missing=())


def _label_of_schema(column: SchemaColumn) -> Input:
    found = _from_schema(column)
    if not found.is_taken:
        why = f"the schema has it as {column.type} without categories"
        raise JobDraftError(f"{column.name} cannot be predicted: {why}. Name another column")
    is_truth = set(column.categories) == {"0", "1"} or found.range == ("0", "1")
    return Input(column.name, "boolean") if is_truth else found


def _label_lines(label: Input) -> str:
    """What is to be predicted, on one line, and comments on it."""
    if label.kind == "boolean":
        lines = [f"label = {quoted(label.name)}    # the column of 0 and 1 that is to be predicted"]
    else:
        fields = _lines(replace(label, rare=(), transform="", remarks=()))[1:]
        fields += [f"transform = {quoted(label.transform)}"] * bool(label.transform)
        lines = [f"label = {{ {', '.join(fields)} }}    # what is to be predicted"]
    if label.rare:
        lines.append(f"# in fewer than {RARE_ROWS} rows here: {', '.join(map(quoted, label.rare))}. Name them, or take")
        lines.append("# those rows out")
    return "\n".join([*lines, *(f"# {remark}" for remark in label.remarks)])


def _from_cells(column: DraftColumn, cells: Any) -> Input:
    """What to do with a column, by all its cells."""
    if not column.values:
        return Input(column.name, why_not="it has no values here")
    found = _by_type(column, cells)
    different = pc.count_distinct(cells).as_py()
    if different == 1 and found.kind:
        return replace(found, why_not="all rows have the same value here")
    # Measurements with digits behind the point may well all differ.
    if different == column.values >= IDENTIFIER_ROWS_MIN and column.type in ("integer", "text"):
        return replace(found, why_not=f"an identifier, it seems, as all {different:,} values differ")
    return found


def _by_type(column: DraftColumn, cells: Any) -> Input:
    if column.type in ("date", "time"):
        return Input(column.name, why_not="a day is no input; an age in days would be one")
    if column.type == "boolean" or (column.type == "integer" and (column.least, column.most) == (0, 1)):
        return Input(column.name, "boolean", remarks=_gaps(column))
    if column.categories:
        return _categorical(column, {category: column.rows_of(category) for category in column.categories})
    return _numeric(column, cells) if column.type in ("integer", "number") else _text(column, cells)


def _text(column: DraftColumn, cells: Any) -> Input:
    _, wrong = typed("number", cells)
    odd = pc.sum(wrong).as_py() or 0
    if 2 * odd < column.values:
        advice = "mend them with lepton data convert, or name them in `missing` of a numeric column"
        return Input(column.name, why_not=f"most cells are numbers, but {odd:,} are not: {advice}")
    counts = {entry["values"]: entry["counts"] for entry in pc.value_counts(as_text(cells)).to_pylist()}
    counts.pop(None, None)
    if len(counts) > min(TEXTS_MAX, column.values / ROWS_OF_EACH):
        return Input(column.name, why_not=f"free text, it seems, with {len(counts):,} different values")
    return _categorical(column, dict(sorted(counts.items())))


def _categorical(column: DraftColumn, counts: dict[str, int]) -> Input:
    if max(map(len, counts)) > TEXT_CHARACTERS_MAX:
        return Input(column.name, why_not="free text, it seems, as it has whole sentences")
    common = tuple(category for category, rows in counts.items() if rows >= RARE_ROWS)
    rare = tuple(category for category in counts if category not in common)
    return Input(column.name, "categorical", categories=common, rare=rare, remarks=_gaps(column))


def _numeric(column: DraftColumn, cells: Any) -> Input:
    values, _ = typed("number", cells)
    numbers = np.asarray(values.drop_null(), np.float64)
    remarks = list(_gaps(column))
    gap = _gap_among(numbers)
    missing: tuple[int | float, ...] = ()
    if gap is not None:
        is_gap_value = numbers == gap
        missing = (int(gap) if gap == int(gap) else gap,)
        remarks.append(f"{missing[0]} stands for a gap, it seems: {is_gap_value.sum():,} rows, far from all others")
        numbers = numbers[~is_gap_value]
    remarks.append(f"seen here: {numbers.min():.6g} to {numbers.max():.6g}")
    transform = "signed_log" if _spans_orders(numbers) else ""
    return Input(column.name, "numeric", missing=missing, transform=transform, remarks=tuple(remarks))


def _gap_among(numbers: np.ndarray[Any, Any]) -> float | None:
    """The least or greatest value where it is repeated and lies away from the rest, as a cholesterol of 0 or 999."""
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


def _spans_orders(numbers: np.ndarray[Any, Any]) -> bool:
    """Whether a few amounts are so much greater than the most that the model sees more in their logarithms."""
    return _skew(numbers) > SKEW_MAX > 2 * _skew(np.sign(numbers) * np.log1p(np.abs(numbers)))


def _skew(numbers: np.ndarray[Any, Any]) -> float:
    deviation = numbers - numbers.mean()
    spread = np.sqrt(np.mean(deviation**2))
    return 0.0 if spread == 0 else abs(float(np.mean((deviation / spread) ** 3)))


def _gaps(column: DraftColumn) -> tuple[str, ...]:
    total = column.values + column.missing
    return (f"missing here: {column.missing:,} of {total:,}",) if column.missing else ()


def _texts(rows: Rows) -> dict[str, set[str]]:
    """By column the different texts."""
    found: dict[str, set[str]] = {name: set() for name in rows.names}
    for batch in rows.batches:
        for name, cells in zip(batch.cells.schema.names, batch.cells.columns, strict=True):
            found[name].update(text for text in pc.unique(as_text(plain(cells))).to_pylist() if text)
    return found


def _marks_to_missing(column: Input, texts: Collection[str]) -> Input:
    """Those among the column's texts that stand for a gap are no categories."""
    if column.kind != "categorical":
        return column
    # Among words, ND is North Dakota; among codes it is a gap.
    are_codes = all(category.isdigit() for category in column.categories)
    marks = tuple(sorted(text for text in texts if is_gap(text) and (are_codes or not text.isalpha())))
    categories, rare = (tuple(one for one in some if one not in marks) for some in (column.categories, column.rare))
    if not categories:
        return Input(column.name, why_not=f"each of its values is in fewer than {RARE_ROWS} rows")
    return replace(column, categories=categories, rare=rare, missing=marks)


def _from_schema(column: SchemaColumn) -> Input:
    if column.categories:
        return Input(column.name, "categorical", categories=column.categories)
    if column.type == "boolean":
        return Input(column.name, "boolean")
    if column.type not in ("integer", "number"):
        why = "free text: the schema names no categories" if column.type == "text" else "a day is no input"
        return Input(column.name, why_not=why)
    ends = None if column.least is None or column.most is None else (column.least, column.most)
    return Input(column.name, "numeric", unit=column.unit, range=ends)


def _within_column_limit(inputs: Sequence[Input]) -> tuple[Input, ...]:
    """The inputs, of which no more are taken than a job may have."""
    over = [column.name for column in inputs if column.is_taken][COLUMNS_MAX:]
    too_many = f"a job takes {COLUMNS_MAX} columns"
    return tuple(replace(column, why_not=too_many) if column.name in over else column for column in inputs)


def _entry(column: Input) -> str:
    """The column's lines; comments where it is left out."""
    lines = _lines(column) if column.kind else []
    if column.is_taken:
        return "\n".join(lines) + "\n"
    head = f"Left out: {quoted(column.name)}, {column.why_not}."
    more = " To take it in, uncomment:" if lines else ""
    return "\n".join(f"# {line}" for line in [head + more, *lines]) + "\n"


def _lines(column: Input) -> list[str]:
    lines = ["[[recipe.columns]]", f"kind = {quoted(column.kind)}", f"name = {quoted(column.name)}"]
    if column.unit:
        lines.append(f"unit = {quoted(column.unit)}")
    if column.categories:
        lines.append(f"categories = [{', '.join(map(quoted, column.categories))}]")
    if column.rare:
        rare = ", ".join(map(quoted, column.rare))
        lines.append(f"# in fewer than {RARE_ROWS} rows here: {rare}. Add what is no secret: a member")
        lines.append("# cannot take part if most of its rows have a category that is not named here")
    if column.missing:
        lines.append(f"missing = [{', '.join(map(quoted, column.missing))}]")
    if column.transform:
        lines.append(f"transform = {quoted(column.transform)}    # a few values are much greater than most")
    if column.range:
        lines.append(f"range = [{', '.join(column.range)}]")
    return [*lines, *(f"# {remark}" for remark in column.remarks)]
