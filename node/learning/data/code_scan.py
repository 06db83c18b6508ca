"""Finds the missing codes of a table that does not fit its job, so that one error can name them all."""

import contextlib
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from node.base.messages import Message
from node.base.ml.ports import LearnerError
from node.learning.data.advice import codes_among
from node.learning.data.parsing import Matching, is_example, parse_floats
from node.learning.data.table import checked_batches, open_columns
from node.learning.spec.columns import Boolean, Categorical, Numeric, Survival
from node.learning.spec.recipe import Recipe
from node.tables import SuspectedCode, as_text, describe_codes, parse_read_as, plain, typed
from node.tables.matcher import Matcher
from node.tables.missing_codes import find_codes_in_counts
from node.tables.read_as import parse_number

CODES_MAX: Final = 300
"""A reply's header is limited. Further codes are reported once these are declared."""
_VALUES_MAX: Final = 2_000_000
"""The distinct values of all columns. Beyond it, the widest columns are left to the check of the corrected table."""


class ErrorWithCodes(LearnerError):
    """Why a table does not fit its job, and the description of its suspected codes."""

    def __init__(self, reason: str, codes: str) -> None:
        super().__init__(Message(reason, " ", codes))
        self.reason, self.codes = reason, codes


@contextlib.contextmanager
def naming_all_codes(recipe: Recipe, path: Path, read_as: Sequence[str]) -> Iterator[None]:
    """Add the table's suspected codes to a `LearnerError` from reading it. They are for the data's owner only."""
    try:
        yield
    except LearnerError as error:
        description = ""
        if not recipe.uses_load_data:
            with contextlib.suppress(LearnerError):
                description = _describe(recipe, path, read_as)
        if not description:
            raise
        raise ErrorWithCodes(str(error), Message(Message.of("In the whole table, "), description)) from error


def _describe(recipe: Recipe, path: Path, read_as: Sequence[str]) -> str:
    numeric, closed = _columns(recipe)
    opened, hints = open_columns(recipe, path, labelled=True, read_as=read_as), parse_read_as(read_as)
    counts: dict[str, Counter[str]] = defaultdict(Counter)
    names = {*numeric, *closed}
    for batch in checked_batches(path, opened.batches):
        table = pa.Table.from_batches([batch.cells])
        table = table.filter(pa.array(is_example(recipe, table, Matching.of(recipe, opened, read_as))))
        for name in names:
            found = pc.value_counts(as_text(plain(table[name].combine_chunks())).drop_null())
            counts[name].update(dict(zip(*(field.to_pylist() for field in found.flatten()), strict=True)))
        while sum(map(len, counts.values())) > _VALUES_MAX:
            names.remove(widest := max(names, key=lambda name: len(counts[name])))
            del counts[widest]
    codes: list[SuspectedCode] = []
    for name, markers in numeric.items():
        values = parse_floats(pa.array(list(counts[name]), pa.string()), markers)[0]
        distinct, positions = np.unique(values[is_number := np.isfinite(values)], return_inverse=True)
        rows = np.bincount(positions, np.array(list(counts[name].values()))[is_number]).astype(np.int64)
        labelled = opened.nonresponses.get(name, {})
        codes += find_codes_in_counts(name, distinct, rows, real=hints.real_in(name), labelled=labelled)
    invalid = [
        code
        for name, classes in closed.items()
        for code in _invalid_codes(name, classes, counts[name], opened.nonresponses.get(name, {}))
    ]
    return describe_codes(codes[:CODES_MAX], invalid=invalid[:CODES_MAX]) if codes or invalid else ""


def _columns(recipe: Recipe) -> tuple[dict[str, Sequence[float | str]], dict[str, Sequence[str]]]:
    """The numeric columns with their declared codes, and those that reject unknown values with their classes."""
    numeric: dict[str, Sequence[float | str]] = {}
    closed: dict[str, Sequence[str]] = {}
    for column in (*recipe.columns, recipe.label):
        if isinstance(column, Numeric):
            numeric[column.name] = column.missing
        elif isinstance(column, Survival):
            numeric[column.name], closed[column.event] = (), ()
        elif isinstance(column, str) or (isinstance(column, Boolean) and not column.checkbox):
            closed[column if isinstance(column, str) else column.name] = ()
    if isinstance(recipe.label, Categorical):
        closed[recipe.label.name] = recipe.classes
    return numeric, closed


def _invalid_codes(
    name: str, classes: Sequence[str], counts: Counter[str], nonresponses: Mapping[float, str]
) -> Iterator[SuspectedCode]:
    """The numeric codes among the values that are neither boolean nor one of the `classes`."""
    names = Matcher(classes).spellings(list(counts))
    truths = typed("boolean", pa.array(list(counts), pa.string()))[0].to_pylist()
    by_label = {label: code for code, label in nonresponses.items()}
    valid = {
        text for text, own, truth in zip(counts, names, truths, strict=True) if truth is not None or own in classes
    }
    for text in codes_among(counts.keys() - valid, valid):
        if (code := by_label.get(text, parse_number(text))) is not None:
            yield SuspectedCode(name, int(code) if code % 1 == 0 else code, counts[text])
