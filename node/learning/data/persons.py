"""Identifies the person of each row, for a private job with a `unit`.

A row's person depends only on its own id, so no row can change how the others are grouped. Errors and notes name rows,
never ids.
"""

import json
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Final

import numpy as np
import pyarrow as pa

from node.base.limits import GROUP_IDS
from node.base.messages import Message
from node.base.ml.ports import LearnerError
from node.base.read_hints import zeroed_counts
from node.learning.data.arrays import Indices, Mask
from node.learning.data.rows import Rows
from node.learning.data.selection import Selection
from node.learning.data.table import read_cells
from node.learning.data.timeline import encode_ids
from node.learning.program.errors import ProgramError
from node.learning.spec.recipe import Recipe
from node.tables import PersonColumn, TableError, file_source, find_person_column, parse_read_as
from node.tables.persons import EXACT_ID_MAX, canonical_id, unprotected_persons

NO_GROUP_IDS: Final = (
    f'The job has unit = "{GROUP_IDS}", so its program must define {GROUP_IDS}(data, config), which returns the id of '
    "each example's person."
)


def with_persons(recipe: Recipe, rows: Rows, path: Path) -> Rows:
    """Set `persons` if the job has a unit. `rows` are all that were read from `path`. Raises `LearnerError`."""
    if recipe.privacy_unit is None or rows.persons is not None:
        return rows
    if rows.examples is not None:
        cells, numbers, source = _group_ids(rows.examples), rows.examples.indices + 1, f"{GROUP_IDS}, example"
    else:
        (cells, numbers), source = read_cells(path, recipe.privacy_unit, rows), f"column {recipe.privacy_unit}, row"
    persons = _persons(cells, rows.kept, lambda index: f"{source} {numbers[index]}")
    notes = [
        Message.finding(
            "ids-spelled-alike",
            "{source}s {first} and {second}: the ids differ only in case or leading zeros, and count as two persons; "
            "if they are one, write them alike, or ε does not cover that person",
            source=source,
            first=numbers[first],
            second=numbers[second],
        )
        for first, second in _similar_rows(persons)
    ]
    persons = persons if rows.kept is None else persons.filter(pa.array(rows.kept))
    if excluded := [f"\0{number}" for number in range(zeroed_counts(rows.read_as)[1])]:
        persons = pa.DictionaryArray.from_arrays(persons.indices, [*persons.dictionary.to_pylist(), *excluded])
    return replace(rows, persons=persons, notes=(*rows.notes, *notes))


def person_indices(rows: Rows) -> Indices | None:
    """For each row, a number that identifies its person. None unless `with_persons` has set them."""
    return None if rows.persons is None else rows.persons.indices.to_numpy().astype(np.int64)


def published_count(rows: Rows) -> int:
    """What a private job's approval publishes: the number of the file's persons if they are set, or else of its rows.

    It has no noise, so it includes the unlabelled ones: the proposer chooses which labels count as missing. It also
    includes the excluded ones, so that it doesn't show whether somebody who opted out was in the data.
    """
    return rows.count + _weightless(rows) if rows.persons is None else len(rows.persons.dictionary)


def is_published_count(count: int, rows: Rows) -> bool:
    """Whether a private job's approval of these rows can have this count. A stored one may omit unlabelled rows."""
    indices = person_indices(rows)
    return count in (published_count(rows), rows.count if indices is None else len(np.unique(indices)))


def with_unlabelled(recipe: Recipe, rows: Rows) -> Rows:
    """In a private job, append a row of weight 0 for each unlabelled or excluded one.

    Otherwise the scale of the noise and the duration of a round would reveal how many rows have a label. The new rows
    are copies of labelled ones, because the cells of unlabelled rows need not be valid.
    """
    if recipe.privacy is None or not _weightless(rows):
        return rows
    padded = rows.part(np.arange(rows.count + _weightless(rows)) % rows.count)
    weights = np.ones(padded.count) if padded.weights is None else padded.weights
    weights[rows.count :] = 0
    if rows.persons is None:
        return replace(padded, weights=weights)
    ids, indices = rows.persons.dictionary, np.resize(rows.persons.indices.to_numpy(), padded.count)
    absent = np.setdiff1d(np.arange(len(ids)), indices)
    indices[rows.count : rows.count + len(absent)] = absent
    return replace(padded, weights=weights, persons=pa.DictionaryArray.from_arrays(indices, ids))


def notes_on_unit(recipe: Recipe, rows: Rows, path: Path) -> list[str]:
    """Stop a private job that protects rows, although the data has several for each person. Raises `LearnerError`."""
    if recipe.privacy is None or recipe.privacy_unit is not None:
        return []
    if rows.examples is not None:
        groups = PersonColumn(GROUP_IDS, len(set(rows.examples.group_ids())), rows.count, 0)
        return [_unprotected(groups)] if groups.persons < groups.rows else []
    try:
        column = find_person_column(file_source(path), parse_read_as(rows.read_as), any_name=True)
    except TableError as error:
        raise LearnerError(Message(str(error), ".")) from error
    return [] if column is None else [_unprotected(column)]


def _unprotected(column: PersonColumn) -> str:
    return unprotected_persons(column, f"[privacy] unit = {json.dumps(column.name, ensure_ascii=False)}")


def _weightless(rows: Rows) -> int:
    return rows.unlabelled + zeroed_counts(rows.read_as)[0]


def _group_ids(examples: Selection) -> pa.Array:
    if examples.groups is None:
        raise ProgramError(NO_GROUP_IDS)
    return pa.array([id_.decode(errors="backslashreplace") for id_ in examples.group_ids()], pa.string())


def _persons(cells: pa.Array, is_labelled: Mask | None, place_of: Callable[[int], str]) -> pa.DictionaryArray:
    """Return each row's canonical id, or null for an unlabelled row's invalid one. `place_of` locates a row."""
    if pa.types.is_nested(cells.type):
        raise LearnerError(f"Invalid id in {place_of(0)}: it has type {cells.type}, but must be a number or text.")
    exact_max = EXACT_ID_MAX.get(cells.type, 0)
    encoded, ids = encode_ids(cells), list[str | None]()
    errors: dict[int, ValueError] = {}
    for code, value in enumerate(encoded.dictionary.to_pylist()):
        try:
            ids.append(canonical_id(value, exact_max))
        except ValueError as error:
            ids.append(None)
            errors[code] = error
    codes = encoded.indices.to_numpy()
    is_invalid = np.isin(codes, list(errors))
    if len(invalid := np.flatnonzero(is_invalid if is_labelled is None else is_invalid & is_labelled)):
        raise LearnerError(f"Invalid id in {place_of(int(invalid[0]))}: {errors[codes[invalid[0]]]}.")
    return pa.array(ids, pa.string()).dictionary_encode().take(encoded.indices)


def _similar_rows(persons: pa.DictionaryArray) -> list[tuple[int, int]]:
    """Return the first rows of the first two ids, if any, that may be spellings of one: 007 and 7, or a1 and A1."""
    seen: dict[str, int] = {}
    for code, id_ in enumerate(persons.dictionary.to_pylist()):
        if (first := seen.setdefault(id_.casefold().lstrip("+0"), code)) != code:
            return [(persons.indices.index(first).as_py(), persons.indices.index(code).as_py())]
    return []
