"""Which of a program's examples are meant, without a way to read them. This module must not import torch."""

from collections.abc import Iterator, Sequence
from dataclasses import KW_ONLY, dataclass, replace
from typing import Any, Self

import numpy as np

from node.learning.data.arrays import Indices, Mask
from node.learning.program.errors import ProgramError
from node.learning.spec.recipe import Recipe


class Placeholders:
    """Stands for the examples of a program that reads and splits its data itself. Each is a distinct integer."""

    def __init__(self, training: int, validation: int, first: int) -> None:
        self.training_values = range(first, first + training)
        self.validation_values = range(first + training, first + training + validation)

    def used_indices(self, *, holds_out: bool) -> Indices:
        """A job that holds nothing out doesn't use the validation examples."""
        return np.arange(len(self) if holds_out else len(self.training_values))

    def __len__(self) -> int:
        return len(self.training_values) + len(self.validation_values)

    def __getitem__(self, index: int) -> int:
        return self.training_values.start + index


@dataclass(frozen=True, slots=True, eq=False)
class Selection:
    """Some of a data set's examples. Indexing selects a subset. Only a script's are not `datasets.Examples`."""

    dataset: Any
    indices: Indices
    _: KW_ONLY
    groups: Sequence[bytes] | None = None
    """For each example of `dataset`, the id that decides its side of the validation split."""
    class_mismatch: str | None = None
    """Why the targets do not mean the job's classes, if the data set says so."""

    def __len__(self) -> int:
        return len(self.indices)

    def __getitem__(self, selection: Any) -> Self:
        return replace(self, indices=self.indices[selection])

    def followed_by(self, others: Sequence[Self]) -> Selection:
        """Join the examples of several files. Raises `ProgramError`."""
        raise ProgramError("A training script reads its data itself, so give it one file or folder.")

    def own_split(self) -> Mask | None:
        """A mask of the validation examples, if the program splits its data itself."""
        return self.indices >= len(self.dataset.training_values) if isinstance(self.dataset, Placeholders) else None

    def group_ids(self) -> Iterator[bytes]:
        """Each example's group id, which is its position unless the program supplies one."""
        for index in self.indices.tolist():
            yield str(index).encode() if self.groups is None else self.groups[index]

    @property
    def is_stream(self) -> bool:
        """Whether the examples can only be read in the data set's own order."""
        return False

    @property
    def has_own_collate(self) -> bool:
        """Whether a batch's rows may differ from its examples in order or number."""
        return False


def weight_notes(recipe: Recipe) -> Iterator[str]:
    """Say that a program's examples have no weight column, if the job names one."""
    if recipe.weight is not None:
        remedy = "weight in `loss`" if recipe.privacy is None else "use class_weights or positive_weight"
        yield f"the job's weight column {recipe.weight} is ignored, because load_data has no columns: {remedy}"
