"""`Rows`: a member's data in memory, after parsing."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

import numpy as np
import pyarrow as pa

from node.learning.data.arrays import Codes, Floats, Mask
from node.learning.data.selection import Selection
from node.learning.data.timeline import Timeline
from node.learning.data.undeclared import Undeclared
from node.learning.spec.columns import Boolean, Categorical, Numeric
from node.learning.spec.statistics import BOOLEAN_CATEGORIES, categories_of

PARTITION_VARIABLE: Final = "LEPTON_PARTITION"
"""Environment variable with the member's position among a job's participants, such as 0/4. Unset without a job."""
MISSING: Final = -1
UNKNOWN: Final = -2


@dataclass(frozen=True, slots=True)
class Rows:
    """A member's rows, parsed according to the recipe."""

    count: int
    numeric: Mapping[str, Floats]
    """Each numeric column, transformed but not standardized, and each date column in seconds. NaN means missing."""
    codes: Mapping[str, Codes]
    """Category indices of each categorical or boolean column, or `MISSING` or `UNKNOWN`."""
    labels: Floats | None
    """0 or 1, a class index, a regression target or a signed time. None without a label, or for tensor targets."""
    notes: tuple[str, ...]
    """Warnings for the data's owner, such as unknown categories and empty columns."""
    reading: tuple[str, ...] = ()
    """Notes for the data's owner on how the file was parsed."""
    weights: Floats | None = None
    """Sample weights, if the recipe has a weight column."""
    examples: Selection | None = None
    """The examples from a program's `load_data`, which replace the columns."""
    undeclared: Mapping[str, Undeclared] = field(default_factory=dict)
    """For each open column, the categories whose codes follow the declared ones."""
    read_as: tuple[str, ...] = ()
    """The hints that the file was read with. Any further pass over it needs the same."""
    kept: Mask | None = None
    """Which of the file's rows these are, if some were excluded: for a missing label, a weight of 0 or no history."""
    value_labelled: frozenset[str] = frozenset()
    """The columns whose categories are the value labels of an SPSS or Stata file."""
    nonresponses: Mapping[str, Collection[float]] = field(default_factory=dict)
    """For each column, the codes whose value labels say that there is no value."""
    persons: pa.DictionaryArray | None = None
    """The id of each row's person, once `persons.with_persons` has read them for a job with a privacy unit.

    The dictionary has all of the file's persons, including those without a labelled row.
    """
    timeline: Timeline | None = None
    """Each row's group and time, if the recipe names either. Unlabelled data has it only for history features."""
    label_history: Floats | None = None
    """The labels that history features were computed from, with NaN for missing. A `part` doesn't have them."""
    log: "Rows | None" = field(default=None, repr=False)
    """All of the file's rows before any features, if the model forecasts every step. A `part` doesn't have them."""
    known_labels: Floats | None = None
    """How many labels of its series each row's forecast can see, if the model forecasts every step."""

    @property
    def unlabelled(self) -> int:
        """The number of the file's rows that are not `kept`."""
        return 0 if self.kept is None else len(self.kept) - self.count

    def select_kept(self, values: np.ndarray[Any, Any]) -> np.ndarray[Any, Any]:
        """Align an array that has a value for each of the file's rows with these rows."""
        return values if self.kept is None else values[self.kept]

    def is_missing(self, name: str) -> Mask:
        """Whether each row lacks a value for this input."""
        is_empty: Mask = np.isnan(self.numeric[name]) if name in self.numeric else self.codes[name] == MISSING
        return is_empty

    def code_of(self, column: Categorical | Boolean, category: str) -> int:
        """Return the code of a declared category, or of one that was added to an open column."""
        declared = categories_of(column)
        return declared.index(category) if category in declared else self.undeclared[column.name].code_of(category)

    def counts_except(self, column: Categorical, known: Collection[str]) -> dict[str, int]:
        """Count the rows of each declared or undeclared category that is not among the `known` ones."""
        codes, undeclared = self.codes[column.name], self.undeclared.get(column.name)
        names = (*column.categories, *(() if undeclared is None else undeclared.names))
        counts = np.bincount(codes[codes >= 0], minlength=len(names)).tolist()
        excluded = {self.code_of(column, category) for category in known}
        return {name: counts[code] for code, name in enumerate(names) if counts[code] and code not in excluded}

    def part(self, selection: Sequence[int] | np.ndarray[Any, Any]) -> "Rows":
        """Return the rows at these indices, without the notes."""
        selection = np.asarray(selection, np.int64)
        return Rows(
            len(selection),
            {name: values[selection] for name, values in self.numeric.items()},
            {name: codes[selection] for name, codes in self.codes.items()},
            None if self.labels is None else self.labels[selection],
            (),
            weights=None if self.weights is None else self.weights[selection],
            examples=None if self.examples is None else self.examples[selection],
            undeclared=self.undeclared,
            read_as=self.read_as,
            persons=None if self.persons is None else self.persons.take(selection),
            timeline=None if self.timeline is None else self.timeline.part(selection),
            known_labels=None if self.known_labels is None else self.known_labels[selection],
        )


def flags_of(codes: Codes) -> Floats:
    """Convert a boolean column's codes to 1, 0 or NaN."""
    return np.where(codes == MISSING, np.nan, codes == BOOLEAN_CATEGORIES.index("true"))


def transformed(declared: Numeric, values: Floats) -> Floats:
    """Apply the column's transform."""
    return np.sign(values) * np.log1p(np.abs(values)) if declared.transform == "signed_log" else values


def untransformed(declared: Numeric, values: Floats) -> Floats:
    """Undo the column's transform."""
    return np.sign(values) * np.expm1(np.abs(values)) if declared.transform == "signed_log" else values
