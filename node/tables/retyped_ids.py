"""Keeps ids recognizable when a table's text is converted to numbers and dates.

Persons can be excluded by any column, and a case number such as 2020/01/13 or 4.10 looks like a date or a number.
"""

from collections.abc import Collection, Iterator, Sequence
from typing import Any, Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from node.tables.ids import Matches
from node.tables.matcher import cell_texts, id_key
from node.tables.notation import FormatDetector, Notation, to_standard_form
from node.tables.raw import Batch
from node.tables.read_as import AUTO_DETECT
from node.tables.reading import open_rows
from node.tables.sources import TableSource
from node.tables.typed import as_text, plain, typed

_NOTATIONS: Final = (
    Notation(),
    Notation(decimal="."),
    Notation(decimal=","),
    *(Notation(type_, day_order=order) for type_ in ("date32[day]", "timestamp[s]") for order in ("ymd", "dmy", "mdy")),
)
"""Every way in which the reader rewrites a cell."""
_CONVERTED_TYPES: Final = {pa.int64(): "integer", pa.float64(): "number", pa.date32(): "date"}


def changes_ids(texts: Any, values: Any) -> bool:
    """Whether an exclusion by one of a column's texts would match other rows among the values converted from them."""
    pairs = pa.table({"text": texts, "value": plain(values)})
    pairs = pairs.group_by(["text", "value"], use_threads=False).aggregate([])
    texts, values = (cells.combine_chunks() for cells in pairs.select(["text", "value"]).columns)
    spellings = pc.unique(pc.replace_substring_regex(pc.utf8_lower(texts), r"^(-?[0-9]+)\.0+$", r"\1"))
    if len(spellings) > len(pc.unique(values)) and not pa.types.is_boolean(values.type):
        return True
    differs = pc.not_equal(texts, as_text(values))
    changed = zip(texts.filter(differs).to_pylist(), cell_texts(values.filter(differs)), strict=True)
    return any(id_key(old) != id_key(new or "") for old, new in changed)


def reads_as(texts: Any, standard: Any) -> bool:
    """Whether the reader brings these texts into this standard form without a hint, and without other columns."""
    detector = FormatDetector(["cells"])
    detector.update(Batch(np.arange(1, len(texts) + 1), pa.record_batch({"cells": texts}), (), 0))
    notation = detector.notations(AUTO_DETECT, {})["cells"]
    return notation.ambiguity is None and bool(to_standard_form(texts, notation).equals(standard))


def hides_ids(copy: TableSource, column: str, ids: Sequence[str], matches: Matches, real: Collection[str]) -> bool:
    """Whether a converted copy of a table may have these ids in rows other than `matches`. Raises `TableError`.

    It needs neither the original nor the hints with which that was read. `real` has the ids that the original is known
    to have, unlike a typing error.
    """
    rows = open_rows(copy, columns=[column], texts={column: ()}, only=True)
    cells = pa.concat_arrays([plain(batch.cells[column]) for batch in rows.batches])
    remaining = cells.filter(pa.array(~matches.is_listed))
    if pa.types.is_string(cells.type):
        # The reader also rewrites the numbers and dates of a column that stays text.
        unmatched = [id_ for id_ in ids if id_ not in matches.found]
        return any(_overlap(remaining, form) for form in _standard_forms(unmatched))
    type_ = "time" if pa.types.is_timestamp(cells.type) else _CONVERTED_TYPES.get(cells.type)
    if type_ is None:
        return False
    stored, _ = typed(type_, remaining)
    readings = [typed(type_, form)[0] for form in _standard_forms(ids)]
    if any(_overlap(stored, values) for values in readings):
        return True
    # Only a hint, such as a unit or `codes`, can have given these ids the column's type.
    unreadable = pa.array(ids, pa.string()).filter(pc.coalesce(*readings).is_null()).to_pylist()
    return any(id_ in real and id_ not in matches.found for id_ in unreadable)


def _standard_forms(ids: Sequence[str]) -> Iterator[Any]:
    texts = pa.array(ids, pa.string())
    return (to_standard_form(texts, notation) for notation in _NOTATIONS)


def _overlap(cells: Any, values: Any) -> bool:
    return bool(pc.any(pc.is_in(cells, value_set=values.drop_null())).as_py())
