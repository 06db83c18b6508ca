"""What a round has done to a model's running statistics, which are pooled instead of averaged."""

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np

from node.base.ml.vectors import Vector
from node.learning.spec.preprocessing import Preprocessing, named_pooled_layers


@dataclass(frozen=True, slots=True)
class TrainedStatistics:
    """One layer in one round. The values are its means and then its variances, encoded as in a model file."""

    name: str
    """That of the running mean."""
    progress: float
    base: tuple[float, ...]
    trained: tuple[float, ...]


def trained_statistics(
    preprocessing: Preprocessing, base: Vector, trained: Vector, progress: Sequence[float]
) -> tuple[TrainedStatistics, ...]:
    """The pooled layers of these parameters. `progress` is as in `Trained`."""
    layers = []
    for (name, layer), moved in zip(named_pooled_layers(preprocessing).items(), progress, strict=False):
        positions = np.r_[layer.mean : layer.mean + layer.channels, layer.variance : layer.variance + layer.channels]
        layers.append(
            TrainedStatistics(name, moved, tuple(base[positions].tolist()), tuple(trained[positions].tolist()))
        )
    return tuple(layers)
