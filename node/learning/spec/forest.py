"""A trained ensemble of trees. `forest_codec` encodes it as the parameters of a model file.

A forest is self-contained: thresholds are in the columns' units, and leaves in the label's units or in log odds.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final, Literal

from node.base.extras import optional_imports
from node.learning.spec.columns import DatePart

with optional_imports("numpy"):
    import numpy as np
    from numpy.typing import NDArray

LEAF: Final = -1
Objective = Literal["reg:squarederror", "binary:logistic", "multi:softprob"]


@dataclass(frozen=True, slots=True)
class Feature:
    """One input of the trees, as a float32. NaN means missing.

    A numeric column gives its value, a boolean one 0 or 1, and a date column one feature for each of its parts.
    """

    column: str
    part: DatePart | None = None
    categories: tuple[str, ...] | None = None
    """Set for a categorical column. The value is an index into it, and any other category counts as missing."""

    @property
    def name(self) -> str:
        """The column and its part. It may equal another column's name: reports and exports use `feature_names`."""
        return self.column if self.part is None else f"{self.column}_{self.part}"


@dataclass(frozen=True, slots=True, eq=False)
class Tree:
    """Arrays with one entry per node, as in XGBoost. Node 0 is the root, and children come after their parent."""

    feature: NDArray[np.int32]
    """The index of the feature that the node tests, or `LEAF`."""
    left: NDArray[np.int32]
    """The left child, or `LEAF`. The right child is `left + 1`."""
    threshold: NDArray[np.float32]
    """A numeric value goes left if it is less than this."""
    default_left: NDArray[np.bool_]
    """Whether a missing value goes left."""
    value: NDArray[np.float32]
    """What a leaf adds to the margin, including the learning rate. For another node, what it would add as a leaf."""
    gain: NDArray[np.float32]
    """The split's reduction of the loss, as XGBoost's `loss_changes`."""
    cover: NDArray[np.float32]
    """The sum of the Hessians of the node's rows. It is the sum of its children's."""
    right_categories: dict[int, tuple[int, ...]]
    """For each node that tests a categorical feature, the sorted categories that go right."""


@dataclass(frozen=True, slots=True, eq=False)
class Forest:
    """The model. Tree `i` adds to output `i % len(base)`."""

    objective: Objective
    features: tuple[Feature, ...]
    base: tuple[float, ...]
    """Each output's initial margin, as a float32. There is one output, or one per class if there are more than two.

    With two classes, the output is the log odds of the second.
    """
    trees: tuple[Tree, ...]
    training_loss: tuple[float, ...] = ()
    """The pooled loss after 0, 1, 2, ... of the last job's boosting rounds: the RMSE for regression, or the log loss.

    It includes the rounds after the best one, whose trees early stopping has removed.
    """
    validation_loss: tuple[float, ...] = ()
    """The same on the validation rows. Empty if there are none."""
    inherited: int = 0
    """The number of boosting rounds that come from the model that the last job continued."""

    @property
    def rounds(self) -> int:
        """The number of boosting rounds in the model."""
        return len(self.trees) // len(self.base)


def feature_names(features: Sequence[Feature]) -> tuple[str, ...]:
    """Return a unique name for each feature. A date part whose name is taken gets underscores appended."""
    names, taken = [], {feature.name for feature in features if feature.part is None}
    for feature in features:
        name = feature.name
        while feature.part is not None and name in taken:
            name += "_"
        taken.add(name)
        names.append(name)
    return tuple(names)
