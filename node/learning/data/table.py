"""Reads a table and validates it against the columns that the job's recipe (training config) declares.

`parsing` converts the cells. This module runs in the worker and in commands, never in the daemon.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from node import tables
from node.base.messages import Message
from node.base.ml.ports import LearnerError
from node.base.read_hints import CELLWISE
from node.learning.data.advice import is_notable
from node.learning.data.arrays import Floats, Mask, RowNumbers
from node.learning.data.cellwise import in_standard_form
from node.learning.data.history.features import with_history
from node.learning.data.parsing import Matching, format_names, is_example, parse_rows, select_rows
from node.learning.data.rows import Rows
from node.learning.data.timeline import Timeline, parse_timeline
from node.learning.spec.columns import Categorical, Date, Numeric, Survival
from node.learning.spec.recipe import Recipe
from node.learning.spec.spans import kind_of
from node.tables import (
    Batch,
    TableError,
    file_source,
    open_rows,
    parse_read_as,
    plain,
    to_canonical_type,
    typed,
)
from node.tables.checkboxes import UNKNOWN_MARKERS
from node.tables.matching import match_names

_ID_CHARACTERS_MAX: Final = 40


def read_rows(
    recipe: Recipe,
    path: Path,
    *,
    labelled: bool,
    read_as: Sequence[str] = (),
    categories: Mapping[str, Sequence[str]] | None = None,
) -> Rows:
    """Read the rows in file order, with labels if `labelled`, which excludes rows that have none, or weight 0.

    For a trained model, pass its `categories`, which include those that members added. Raises `LearnerError`.
    """
    opened = open_columns(recipe, path, labelled=labelled, read_as=read_as, in_memory=True, categories=categories)
    return collect_rows(recipe, path, opened, labelled=labelled, read_as=read_as, categories=categories)


def read_cells(path: Path, column: str, rows: Rows) -> tuple[pa.Array, RowNumbers]:
    """Read a column of ids without converting it, with the row numbers. It covers unlabelled rows, unlike `rows`.

    Value labels don't replace the ids, and one such as "Unknown" makes its id missing. Raises `LearnerError`.
    """
    opened = _open(path, (*rows.read_as, "codes"), columns=[column], texts={column: ()}, only=True, in_memory=True)
    if column not in opened.names:
        raise LearnerError(
            Message.of(
                "{file} is missing the column {column}, which the recipe requires.", file=path.name, column=column
            )
        )
    table, numbers = joined(checked_batches(path, opened.batches))
    if len(numbers) != rows.count + rows.unlabelled:
        raise LearnerError(f"{path.name} changed while it was read. Use a copy that nothing writes to.")
    cells = to_canonical_type(table[column].combine_chunks())
    if placeholders := list(opened.nonresponses.get(column, ())):
        cells = pc.if_else(
            pc.is_in(typed("number", plain(cells))[0], pa.array(placeholders, pa.float64())), None, cells
        )
    return cells.cast(pa.float32(), safe=False) if column in opened.rounded else cells, numbers


def open_columns(
    recipe: Recipe,
    path: Path,
    *,
    labelled: bool,
    read_as: Sequence[str] = (),
    in_memory: bool = False,
    categories: Mapping[str, Sequence[str]] | None = None,
) -> tables.Rows:
    """Infer the format of the recipe's columns. Raises `LearnerError` if one is missing or a row is unreadable."""
    required = required_columns(recipe, labelled=labelled)
    # A model with history is also applied in this way, or one bad time could change how all the others are read.
    is_cellwise = CELLWISE in read_as or (recipe.privacy is not None and recipe.history is not None)
    # A model that has learned the category 1,0 needs that cell as it is written.
    texts = _listed_values(recipe)
    for name, learned in (categories or {}).items():
        if name in texts:
            texts[name] += tuple(category for category in learned if "," in category)
    opened = _open(
        path,
        read_as,
        columns=required,
        texts=texts,
        missing=_missing_values(recipe),
        numbers=_number_columns(recipe, required),
        is_cellwise=is_cellwise,
        only=True,
        in_memory=in_memory,
    )
    missing_columns = [name for name in required if name not in opened.names]
    if missing_columns:
        if len(missing_columns) == 1:
            raise LearnerError(
                Message.of(
                    "{file} is missing the column {column}, which the recipe requires.",
                    file=path.name,
                    column=missing_columns[0],
                )
            )
        absent = format_names(missing_columns)
        raise LearnerError(
            Message.of(
                "{file} is missing the columns {columns}, which the recipe requires.", file=path.name, columns=absent
            )
        )
    _require_usable(opened, required)
    coded = [name for name, _ in parse_read_as(read_as).missing]
    if names := list(match_names(recipe.checkboxes, coded).values()):
        raise LearnerError(
            Message.of(
                "Column {column} is a checkbox, in which a missing value would count as no. Remove its "
                "--missing option, and correct those cells or remove their rows.",
                column=names[0],
            )
        )
    if is_cellwise:
        return in_standard_form(recipe, opened, _number_columns(recipe, required), parse_read_as(read_as))
    return opened


def required_columns(recipe: Recipe, *, labelled: bool) -> list[str]:
    """Return the names of the columns that training and evaluation read or, without `labelled`, prediction."""
    names = [column.name for column in recipe.columns]
    if labelled:
        names += label_columns(recipe)
    if labelled or recipe.history is not None:
        names += recipe.series_columns
    if recipe.lags_label:
        names.append(recipe.label_name)
    return list(dict.fromkeys(names))


def _number_columns(recipe: Recipe, names: Sequence[str]) -> list[str]:
    """Those of the columns whose value labels must not replace their codes."""
    texts = _listed_values(recipe).keys() & recipe.sources.keys()
    return [name for name in names if name not in texts]


def _listed_values(recipe: Recipe) -> dict[str, tuple[str, ...]]:
    """The values that the reader must keep as they are, for each categorical column, checkbox and group id."""
    listed = {column.name: (*column.categories, *column.missing) for column in _categorical_columns(recipe)}
    if recipe.group is not None and recipe.group not in recipe.sources:
        listed[recipe.group] = ()
    return listed | dict.fromkeys(recipe.checkboxes, UNKNOWN_MARKERS)


def _missing_values(recipe: Recipe) -> dict[str, tuple[str, ...]]:
    """Those of the `_listed_values` that mean missing."""
    return {column.name: column.missing for column in _categorical_columns(recipe)}


def _categorical_columns(recipe: Recipe) -> list[Categorical]:
    return [column for column in (*recipe.columns, recipe.label) if isinstance(column, Categorical)]


def label_columns(recipe: Recipe) -> list[str]:
    """Return the names of the columns that hold the label and the sample weight."""
    event = recipe.label.event if isinstance(recipe.label, Survival) else None
    return [recipe.label_name, *filter(None, [event, recipe.weight])]


def collect_rows(
    recipe: Recipe,
    path: Path,
    opened: tables.Rows,
    *,
    labelled: bool,
    read_as: Sequence[str] = (),
    categories: Mapping[str, Sequence[str]] | None = None,
) -> Rows:
    """Load and validate all rows from `open_columns`. Raises `LearnerError`."""
    table, rows = joined(checked_batches(path, opened.batches))
    if not table.num_rows:
        raise LearnerError(Message.of("{file} has no rows.", file=path.name))
    matching = Matching.of(recipe, opened, read_as, categories)
    kept = is_example(recipe, table, matching) if labelled else np.ones(len(rows), np.bool_)
    require_labels(recipe, path, kept)
    if recipe.history is not None:
        parsed = _parse_log(recipe, table, rows, matching, kept if labelled else None)
    else:
        table, rows = select_rows(table, rows, kept)
        parsed = parse_rows(recipe, recipe.columns, table, rows, matching, labelled=labelled)
        if labelled and recipe.series_columns:
            parsed = with_timeline(recipe, parsed, timeline_of(recipe, table, rows, matching), matching)
    parsed = replace(
        parsed,
        reading=opened.notes,
        read_as=tuple(read_as),
        value_labelled=frozenset(opened.value_labels),
        nonresponses=opened.nonresponses,
    )
    parsed = with_exclusions(recipe, parsed, kept)
    return _with_starts(recipe, path, parsed) if labelled and recipe.naive is not None else parsed


def _with_starts(recipe: Recipe, path: Path, rows: Rows) -> Rows:
    """Exclude the first rows of each series, for which the naive rule has no forecast. They remain history."""
    assert recipe.anchor is not None
    has_start = ~rows.is_missing(recipe.anchor.name)
    if not has_start.any():
        raise LearnerError(
            f"{path.name} has no rows to use: no series has a {recipe.label_name} early enough to forecast another "
            "from. Use a longer log, or check the recipe's `group`."
        )
    kept = np.ones(rows.count, np.bool_) if rows.kept is None else rows.kept.copy()
    kept[kept.copy()] = has_start
    part = rows.part(np.flatnonzero(has_start))
    by_row = ("count", "numeric", "codes", "labels", "weights", "timeline", "known_labels")
    return replace(rows, kept=kept, **{name: getattr(part, name) for name in by_row})


def timeline_of(recipe: Recipe, table: pa.Table, rows: RowNumbers, matching: Matching) -> Timeline:
    """Parse the recipe's `group` and `time`. Raises `LearnerError`. In a private job, an invalid cell is missing."""
    declared = recipe.sources.get(recipe.time or "")
    is_dates = True if isinstance(declared, Date) else None
    if recipe.history is not None:
        is_dates = kind_of(recipe.history.step) != "counter"
    parse = partial(
        parse_timeline,
        table,
        rows,
        recipe.group,
        recipe.time,
        is_dates=is_dates,
        folds=_folds_groups(recipe, matching),
        zone=declared.zone if isinstance(declared, Date) else None,
        file_zone=matching.file_zone,
    )
    timeline = parse(lenient=recipe.privacy is not None)
    if recipe.privacy and recipe.history and not matching.is_private and not timeline.is_placed.any():
        # A trained model would predict without any history. Say what is wrong, such as the time zone.
        timeline = parse(lenient=False)
    if isinstance(declared, Numeric):
        is_marker = np.isin(timeline.times, declared.numeric_markers)
        return replace(timeline, times=np.where(is_marker, np.nan, timeline.times))
    return timeline


def with_timeline(
    recipe: Recipe, rows: Rows, timeline: Timeline, matching: Matching, *, shows_ids: bool = False
) -> Rows:
    """Add the timeline to its rows, with a finding if it has two spellings of one group.

    Only a prediction `shows_ids`, because other readers may have no right to see rows.
    """
    if not timeline.namesakes:
        return replace(rows, timeline=timeline)
    first, second = timeline.namesakes
    where = Message.of("rows {first} and {second}", first=first.row, second=second.row)
    if shows_ids:
        where += f" ({first.text[:_ID_CHARACTERS_MAX]!r} and {second.text[:_ID_CHARACTERS_MAX]!r})"
    if _folds_groups(recipe, matching):
        template = "column {column}: ids that differ only in case or spacing are one group, such as in {where}"
        finding = Message.finding("group-spellings-merged", template, column=recipe.group, where=where)
    else:
        finding = Message.finding(
            "group-spellings-differ",
            "column {column}: {where} have two spellings of one id, which count as two {units}. Use one spelling",
            column=recipe.group,
            where=where,
            units=Message.of("privacy units") if matching.is_private else Message.of("groups in this model"),
        )
    return replace(rows, timeline=timeline, notes=(*rows.notes, finding))


def _folds_groups(recipe: Recipe, matching: Matching) -> bool:
    """A private job's groups must be its privacy units, whose ids match exactly."""
    return recipe.fold_groups and not matching.is_private


def _parse_log(recipe: Recipe, table: pa.Table, rows: RowNumbers, matching: Matching, examples: Mask | None) -> Rows:
    """Return the `examples` with their labels, or else all rows. Excluded rows are still part of their history."""
    timeline = timeline_of(recipe, table, rows, matching)
    if recipe.privacy is not None:
        # The time may also be an input, whose parser rejects invalid cells.
        times = pc.if_else(np.isnan(timeline.times), None, plain(table[recipe.time].combine_chunks()))
        table = table.set_column(table.column_names.index(recipe.time), recipe.time, times)
    log = parse_rows(recipe, recipe.columns, table, rows, matching)
    log = with_timeline(recipe, log, timeline, matching, shows_ids=examples is None)
    labels = all_labels(recipe, table, rows, matching) if recipe.lags_label else None
    log = with_history(recipe, log, labels, "shortest" if examples is None else "drawn")
    if examples is None:
        return log
    targets = parse_rows(recipe, (), *select_rows(table, rows, examples), matching, labelled=True)
    selected = log if examples.all() else log.part(np.flatnonzero(examples))
    selected = replace(selected, label_history=log.label_history, log=log.log)
    return replace(selected, labels=targets.labels, weights=targets.weights, notes=(*log.notes, *targets.notes))


def all_labels(recipe: Recipe, table: pa.Table, rows: RowNumbers, matching: Matching) -> Floats:
    """The label of each row, whatever its weight, or NaN."""
    recipe = recipe.model_copy(update={"weight": None})
    has_label = is_example(recipe, table, matching)
    labels = np.full(len(rows), np.nan)
    if has_label.any():
        cells = select_rows(table.select([recipe.label_name]), rows, has_label)
        labels[has_label] = parse_rows(recipe, (), *cells, matching, labelled=True).labels
    return labels


def require_labels(recipe: Recipe, path: Path, kept: Mask) -> None:
    """Raise `LearnerError` if `is_example` kept no row."""
    if kept.any():
        return
    if recipe.weight is not None:
        raise LearnerError(
            Message.of(
                "{file} has no rows to use: in every row, {reason}. Check these columns, or run the job "
                "without this data.",
                file=path.name,
                reason=_why_excluded(recipe),
            )
        )
    raise LearnerError(
        Message.of(
            "{file} has no labelled rows: {label} is empty or a missing code in every row.",
            file=path.name,
            label=_label_source(recipe),
        )
    )


def with_exclusions(recipe: Recipe, rows: Rows, kept: Mask) -> Rows:
    """Record which of the file's rows `rows` are, and tell the owner how many were excluded."""
    if kept.all():
        return rows
    count = len(kept) - rows.count
    code = "rows-unlabelled" if is_notable(count, len(kept)) else "few-rows-unlabelled"
    template = "excluded {count:,} of {total:,} rows, in which {reason}"
    note = Message.finding(code, template, count=count, total=len(kept), reason=_why_excluded(recipe))
    return replace(rows, notes=(note, *rows.notes), kept=kept)


def _why_excluded(recipe: Recipe) -> str:
    weightless = (
        "" if recipe.weight is None else Message.of(" or the sample weight {weight} is 0", weight=recipe.weight)
    )
    return Message.of("{label} is missing{weightless}", label=_label_source(recipe), weightless=weightless)


def _label_source(recipe: Recipe) -> str:
    if isinstance(recipe.label, Survival):
        return Message.of("the time {time} or the event {event}", time=recipe.label.name, event=recipe.label.event)
    return Message.of("the label {label}", label=recipe.label_name)


def read_table(
    path: Path,
    read_as: Sequence[str] = (),
    recipe: Recipe | None = None,
    note: Callable[[str], None] = lambda _note: None,
) -> pa.Table:
    """Read all columns of a file without converting text cells. Raises `LearnerError`.

    Columns with value labels have the labels or the codes, whichever `recipe` expects. `note` gets the reader's notes.
    """
    texts, missing, names, numbers = {}, {}, [], []
    if recipe is not None and not recipe.uses_load_data:
        texts, missing = _listed_values(recipe), _missing_values(recipe)
        names = required_columns(recipe, labelled=True)
        numbers = _number_columns(recipe, names)
    opened = _open(path, read_as, texts=texts, missing=missing, numbers=numbers)
    _require_usable(opened, names)
    for line in opened.notes:
        note(line)
    return joined(checked_batches(path, opened.batches))[0]


def checked_batches(path: Path, batches: Iterator[Batch]) -> Iterator[Batch]:
    """Yield `batches`. Raises `LearnerError` if a row is unreadable."""
    try:
        for batch in batches:
            _reject_broken(path, batch.broken[0] if batch.broken else None)
            yield batch
    except TableError as error:
        raise LearnerError(Message(str(error), ".")) from error


def joined(batches: Iterable[Batch]) -> tuple[pa.Table, RowNumbers]:
    """Return the cells and the row numbers of at least one batch."""
    cells, rows = zip(*((batch.cells, batch.rows) for batch in batches), strict=True)
    return pa.Table.from_batches(cells), np.concatenate(rows)


def _open(path: Path, read_as: Sequence[str] = (), *, is_cellwise: bool = False, **options: Any) -> tables.Rows:
    """Scan a file. `options` are passed to `open_rows`."""
    try:
        hints = parse_read_as((*read_as, CELLWISE) if is_cellwise else read_as)
        opened = open_rows(file_source(path), read_as=hints, for_analysis=True, **options)
    except TableError as error:
        raise LearnerError(Message(str(error), ".")) from error
    _reject_broken(path, opened.broken)
    return opened


def _require_usable(opened: tables.Rows, names: Sequence[str]) -> None:
    for name in match_names(names, list(opened.unusable)):
        raise LearnerError(Message(opened.unusable[name], "."))


def _reject_broken(path: Path, broken: tables.BrokenRow | None) -> None:
    if broken is not None:
        raise LearnerError(
            Message.of("{file}, row {row}: {reason}.", file=path.name, row=broken.row, reason=broken.reason)
        )
