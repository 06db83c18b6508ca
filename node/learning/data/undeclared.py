"""The categories that a member's rows have in an open column, beyond those that the recipe (training config) lists.

Rows are read before the members have agreed on a union, so these categories get codes that are local to one table.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final

import numpy as np
import pyarrow.compute as pc

from node.learning.spec.columns import Categorical
from node.tables import DATABASE_NULLS, MISSING_MARKERS, fold

_MARKERS: Final = DATABASE_NULLS | set(MISSING_MARKERS)
"""Whether these mean "missing" depends on a file's other columns, so only a recipe can make one a category."""

Codes = np.ndarray[tuple[int], np.dtype[np.int32]]


@dataclass(frozen=True, slots=True)
class Undeclared:
    """One column's undeclared categories. Spellings that differ only in case or spacing are one category."""

    first_code: int
    """The number of declared categories, whose codes come first."""
    names: tuple[str, ...]
    codes: dict[str, int]
    """By folded name."""
    counts_max: tuple[int, ...] = ()
    """If the column is lagged, how many of the file's rows have each category."""

    @classmethod
    def of(cls, first_code: int, spellings: Iterable[str]) -> Undeclared:
        """Number the categories in order, and name each after its first spelling."""
        names: dict[str, str] = {}
        for spelling in spellings:
            names.setdefault(fold(spelling), spelling)
        return cls(first_code, tuple(names.values()), {key: code for code, key in enumerate(names, first_code)})

    def code_of(self, name: str) -> int:
        """Return a category's code, or one that no row has."""
        return self.codes.get(fold(name), self.first_code + len(self.names))

    def counts(self, codes: Codes) -> dict[str, int]:
        """Count the rows of each category."""
        counts = np.bincount(codes[codes >= self.first_code] - self.first_code, minlength=len(self.names))
        if self.counts_max:
            counts = np.minimum(counts, self.counts_max)
        return dict(zip(self.names, counts.tolist(), strict=True))

    def capped_at(self, codes: Codes) -> Undeclared:
        """Never count more rows than `codes` has, so that copies of one row cannot get its category shared."""
        return replace(self, counts_max=tuple(self.counts(codes).values()))


def number_undeclared(column: Categorical, cells: Any, unknown_code: int) -> tuple[Undeclared, Codes]:
    """Return the categories of text cells that match no declared one, and each cell's code."""
    encoded = pc.dictionary_encode(cells)
    texts, indices = encoded.dictionary.to_pylist(), encoded.indices.to_numpy()
    counts = np.bincount(indices, minlength=len(texts)).tolist()
    # The most common spelling names a category, so that one row's spelling is not shared.
    by_count = sorted(zip(texts, counts, strict=True), key=lambda entry: (-entry[1], entry[0]))
    undeclared = Undeclared.of(len(column.categories), (text for text, _ in by_count if text not in _MARKERS))
    codes = [unknown_code if text in _MARKERS else undeclared.code_of(text) for text in texts]
    return undeclared, np.array(codes, np.int32)[indices]


def merge_undeclared(parts: Sequence[tuple[Undeclared, Codes]]) -> tuple[Undeclared, Codes]:
    """Concatenate one column's codes from several tables."""
    merged = Undeclared.of(parts[0][0].first_code, (name for part, _ in parts for name in part.names))
    renumbered = []
    for part, codes in parts:
        is_undeclared, new_codes = codes >= part.first_code, codes.copy()
        lookup = np.array([merged.code_of(name) for name in part.names], np.int32)
        new_codes[is_undeclared] = lookup[codes[is_undeclared] - part.first_code]
        renumbered.append(new_codes)
    return merged, np.concatenate(renumbered)
