"""Reads a table that is too large to load, for jobs that train trees.

Labels, weights and category codes stay in memory. Numbers and dates would take eight bytes per cell, so they are read
again whenever they are needed. All validation is that of `data.table`, with the same errors and notes.
"""

from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

import numpy as np
import pyarrow as pa

from node import tables
from node.base.ml.ports import LearnerError
from node.learning.data.arrays import Codes, Mask, RowNumbers
from node.learning.data.holdout import held_out_mask
from node.learning.data.parsing import Matching, is_example, parse_rows, select_rows
from node.learning.data.rows import Rows
from node.learning.data.table import (
    checked_batches,
    collect_rows,
    joined,
    label_columns,
    open_columns,
    require_labels,
    timeline_of,
    with_exclusions,
    with_timeline,
)
from node.learning.data.undeclared import Undeclared
from node.learning.spec.columns import Column, Date, Numeric
from node.learning.spec.recipe import Recipe

LOADED_CELLS_MAX: Final = 1 << 22
"""Smaller tables are loaded whole."""
BLOCK_CELLS: Final = 1 << 19
BLOCK_ROWS_MIN: Final = 1024
COLUMN_PASSES_MAX: Final = 4
"""Reading a quarter of the columns at a time takes two bytes for each cell of the table."""

_Version = tuple[int, int, int] | None
"""A file's inode, size and modification time, if it exists."""


@dataclass(frozen=True, slots=True)
class _File:
    """A file that is read several times, and must not change."""

    path: Path
    version: _Version
    opened: tables.Rows
    matching: Matching

    def blocks(self, names: Collection[str]) -> Iterator[tuple[pa.Table, RowNumbers]]:
        """Yield the cells of these columns and their row numbers. Raises `LearnerError`."""
        pending: list[tables.Batch] = []
        _release_memory()
        try:
            for batch in checked_batches(self.path, self.opened.reread(names)):
                self.require_unchanged()
                pending += [batch] if len(batch.rows) else []
                if sum(len(part.rows) for part in pending) >= block_rows(len(self.opened.names)):
                    yield joined(pending)
                    pending = []
        except LearnerError, OSError:
            self.require_unchanged()
            raise
        self.require_unchanged()
        if pending:
            yield joined(pending)
        _release_memory()

    def kept_blocks(self, names: Collection[str], kept: Mask | None) -> Iterator[tuple[pa.Table, RowNumbers]]:
        """Like `blocks`, for the rows in `kept`, or for all if it is None."""
        if kept is None:
            yield from self.blocks(names)
            return
        start = 0
        for cells, rows in self.blocks(names):
            own, start = kept[start : start + len(rows)], start + len(rows)
            if len(own) != len(rows):
                raise self.changed()
            if own.any():
                yield select_rows(cells, rows, own)

    def require_unchanged(self) -> None:
        if _version_of(self.path) != self.version:
            raise self.changed()

    def changed(self) -> LearnerError:
        return LearnerError(f"{self.path.name} changed while it was read. Use a copy that nothing writes to.")


@dataclass(frozen=True, slots=True, eq=False)
class StreamedRows:
    """A validated table and its split. Reading it raises `LearnerError` if the file has changed."""

    recipe: Recipe
    resident: Rows
    """The labelled rows in file order, without their numbers and dates. Codes have the narrowest type that fits."""
    is_held_out: Mask
    file: _File

    @property
    def training(self) -> int:
        """The number of training rows."""
        return self.resident.count - int(np.count_nonzero(self.is_held_out))

    def training_rows(self) -> Rows:
        """Return the training rows of `resident`."""
        return self.resident.part(np.flatnonzero(~self.is_held_out))

    def by_column(
        self, training_rows: Rows, inspect: Callable[[Recipe, Rows], None] | None = None
    ) -> Iterator[tuple[Recipe, Rows]]:
        """Yield the training rows of each numeric or date column, and then `training_rows`, which has the rest.

        Each comes with a recipe that has only those columns. `inspect` gets each numeric or date column with its
        held-out rows too, which follow the others.
        """
        columns, count = _streamed_columns(self.recipe), training_rows.count
        total = count if inspect is None else self.resident.count
        step = max(-(-len(self.recipe.columns) // COLUMN_PASSES_MAX), LOADED_CELLS_MAX // count)
        for first in range(0, len(columns), step):
            group, starts = columns[first : first + step], [0, count]
            values = {column.name: np.empty(total) for column in group}
            for positions, block in self._blocks(group):
                for is_held_out in (False,) if inspect is None else (False, True):
                    start, selection = starts[is_held_out], np.flatnonzero(self.is_held_out[positions] == is_held_out)
                    for name, own in block.numeric.items():
                        values[name][start : start + len(selection)] = own[selection]
                    starts[is_held_out] += len(selection)
            for column in group:
                recipe, name = self._only([column]), column.name
                if inspect is not None:
                    whole = Rows(total, {name: values[name]}, {}, None, (), read_as=self.resident.read_as)
                    inspect(recipe, replace(whole, nonresponses=self.resident.nonresponses))
                yield recipe, Rows(count, {name: values.pop(name)[:count]}, {}, None, ())
        yield self._only(self.recipe.discrete), training_rows

    def by_block(self, names: Collection[str]) -> Iterator[tuple[int, Rows]]:
        """Yield runs of training rows or held-out rows, each with its position if all training rows came first.

        Of the numeric and date columns, they have only those in `names`.
        """
        starts = [0, self.training]
        for positions, block in self._blocks([own for own in _streamed_columns(self.recipe) if own.name in names]):
            codes = {name: own[positions].astype(np.int32) for name, own in self.resident.codes.items()}
            rows = replace(block, codes=codes, undeclared=self.resident.undeclared)
            for is_held_out in (False, True):
                if len(selection := np.flatnonzero(self.is_held_out[positions] == is_held_out)):
                    yield starts[is_held_out], rows.part(selection)
                    starts[is_held_out] += len(selection)

    def _blocks(self, columns: Sequence[Column]) -> Iterator[tuple[slice, Rows]]:
        if not columns:
            step, count = block_rows(len(self.recipe.columns)), self.resident.count
            for start in range(0, count, step):
                yield slice(start, start + step), Rows(min(step, count - start), {}, {}, None, ())
            return
        start = 0
        for cells, rows in self.file.kept_blocks({column.name for column in columns}, self.resident.kept):
            if start + len(rows) > self.resident.count:
                raise self.file.changed()
            yield slice(start, start + len(rows)), parse_rows(self.recipe, columns, cells, rows, self.file.matching)
            start += len(rows)
        if start != self.resident.count:
            raise self.file.changed()

    def _only(self, columns: Sequence[Column]) -> Recipe:
        return self.recipe.model_copy(update={"columns": tuple(columns)})


def read_or_stream(recipe: Recipe, path: Path, split_key: bytes, read_as: Sequence[str] = ()) -> Rows | StreamedRows:
    """Validate the labelled rows, and load them if they are few or need history features. Raises `LearnerError`."""
    version, opened = _version_of(path), open_columns(recipe, path, labelled=True, read_as=read_as)
    file = _File(path, version, opened, Matching.of(recipe, opened, read_as))
    if recipe.history is not None or file.opened.count * len(file.opened.names) <= LOADED_CELLS_MAX:
        rows = collect_rows(recipe, path, file.opened, labelled=True, read_as=read_as)
        _release_memory()
        return rows
    resident = replace(_validate(recipe, file), read_as=tuple(read_as))
    _release_memory()
    try:
        return StreamedRows(recipe, resident, held_out_mask(recipe, resident, path, split_key), file)
    finally:
        file.require_unchanged()


def block_rows(columns: int) -> int:
    """Return how many rows to process at once."""
    return max(BLOCK_ROWS_MIN, BLOCK_CELLS // columns)


def _validate(recipe: Recipe, file: _File) -> Rows:
    """Validate numbers and dates block by block. The other checks need a whole column, so keep those compressed."""
    kept: dict[str, list[pa.Array]] = {
        name: [] for name in (*(column.name for column in recipe.discrete), *label_columns(recipe))
    }
    valid, numbers, masks = _streamed_columns(recipe), [], []
    # The only note on such a column is that it is empty, which all blocks must agree on.
    notes_of: dict[str, tuple[str, ...]] = {}
    for block in file.blocks(file.opened.names):
        masks.append(is_example(recipe, block[0], file.matching))
        if not masks[-1].any():
            continue
        cells, rows = select_rows(*block, masks[-1])
        numbers.append(rows)
        for name, chunks in kept.items():
            chunks.append(_compressed(cells[name].combine_chunks()))
        for column in tuple(valid):
            try:
                notes = parse_rows(recipe, [column], cells, rows, file.matching).notes
                notes_of[column.name] = notes_of.get(column.name, notes) and notes
            except LearnerError:
                valid.remove(column)
    is_labelled = np.concatenate(masks)
    require_labels(recipe, file.path, is_labelled)
    rows, numbers = np.concatenate(numbers), []
    all_notes, codes, undeclared = list[str](), {}, dict[str, Undeclared]()
    for column in recipe.columns:
        if column in valid:
            all_notes += notes_of[column.name]
        elif isinstance(column, Numeric | Date):
            # Which of several errors comes first depends on the whole column.
            whole = pa.concat_tables(cells for cells, _ in file.kept_blocks([column.name], is_labelled))
            parse_rows(recipe, [column], whole, rows, file.matching)
            raise file.changed()
        else:
            parsed = parse_rows(recipe, [column], _restored(kept, [column.name]), rows, file.matching)
            all_notes += parsed.notes
            undeclared |= parsed.undeclared
            codes[column.name] = _narrowed(parsed.codes[column.name], len(getattr(column, "categories", ())))
            if column.name not in label_columns(recipe):
                del kept[column.name]
    labelled = parse_rows(recipe, (), _restored(kept, label_columns(recipe)), rows, file.matching, labelled=True)
    resident = replace(
        labelled,
        codes=codes,
        notes=(*all_notes, *labelled.notes),
        reading=file.opened.notes,
        undeclared=undeclared,
        value_labelled=frozenset(file.opened.value_labels),
        nonresponses=file.opened.nonresponses,
    )
    if recipe.series_columns:
        keys = pa.concat_tables(cells for cells, _ in file.kept_blocks(recipe.series_columns, is_labelled))
        resident = with_timeline(recipe, resident, timeline_of(recipe, keys, rows, file.matching), file.matching)
    return with_exclusions(recipe, resident, is_labelled)


def _streamed_columns(recipe: Recipe) -> list[Column]:
    return [column for column in recipe.columns if isinstance(column, Numeric | Date)]


def _compressed(cells: pa.Array) -> pa.Array:
    # A type that cannot be encoded, such as a list, fails the validation later.
    with suppress(pa.ArrowNotImplementedError):
        encoded = cells.dictionary_encode()
        indices = encoded.indices.cast(pa.from_numpy_dtype(np.min_scalar_type(len(encoded.dictionary))))
        return pa.DictionaryArray.from_arrays(indices, encoded.dictionary)
    return cells


def _restored(kept: dict[str, list[pa.Array]], names: Sequence[str]) -> pa.Table:
    return pa.table({name: pa.chunked_array(map(tables.to_canonical_type, kept[name])) for name in names})


def _narrowed(codes: Codes, declared: int) -> Codes:
    """Return the narrowest signed type that also holds the first undeclared code."""
    return codes.astype(np.min_scalar_type(-1 - max(int(codes.max()), declared)))


def _release_memory() -> None:
    """The allocator would keep a reader's buffers, whose gaps large arrays cannot reuse."""
    pa.default_memory_pool().release_unused()


def _version_of(path: Path) -> _Version:
    with suppress(OSError):
        stat = path.stat()
        return stat.st_ino, stat.st_size, stat.st_mtime_ns
    return None
