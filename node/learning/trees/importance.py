"""Feature importances of a forest, as XGBoost's `weight`, `total_gain` and `total_cover`."""

from dataclasses import dataclass

import numpy as np

from node.learning.spec.forest import LEAF, Forest, feature_names


@dataclass(frozen=True, slots=True)
class Importance:
    """How much the trees use one feature."""

    feature: str
    splits: int
    """The number of nodes that test the feature."""
    gain: float
    """Their total reduction of the training loss."""
    share: float
    """The feature's share of all features' gain, from 0 to 1."""
    cover: float
    """The total of their Hessian sums."""


def importances(forest: Forest) -> tuple[Importance, ...]:
    """Return every feature's importance, by descending gain. Ties keep the order of the features."""
    count, names = len(forest.features), feature_names(forest.features)
    splits, gain, cover = np.zeros(count, np.int64), np.zeros(count), np.zeros(count)
    for tree in forest.trees:
        is_split = tree.feature != LEAF
        tested = tree.feature[is_split]
        splits += np.bincount(tested, minlength=count)
        gain += np.bincount(tested, tree.gain[is_split], count)
        cover += np.bincount(tested, tree.cover[is_split], count)
    total = float(gain.sum()) or 1.0
    return tuple(
        Importance(names[at], int(splits[at]), float(gain[at]), float(gain[at]) / total, float(cover[at]))
        for at in np.argsort(-gain, kind="stable")
    )
