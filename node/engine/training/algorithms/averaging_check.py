"""Tests that averaging a single member's update gives back the state that it trained.

Parameters and other buffers are only rounded and clipped, and clipping has its own warnings. Running statistics are
pooled by a rule that depends on how training has moved them, so they go through the whole arithmetic of a round here.
"""

from collections.abc import Sequence
from typing import Final

import numpy as np

from node.base.messages import Message
from node.base.ml.normalization import STATISTICS_SCALE, NormLayer, Span
from node.base.ml.ports import LearnerError
from node.base.ml.vectors import Float32s
from node.core.averaging.fedavg import Application, Buffers, Progress, Quantizer
from node.core.averaging.sum import Layout, Packer, Total, reduce_range
from node.learning.spec.trained_statistics import TrainedStatistics

_TOLERANCE: Final = 0.01
"""In standard deviations for a mean, and relative for a variance."""
_EPSILON: Final = 1e-5
"""BatchNorm adds this to a variance, so smaller ones are all alike."""
_EXPONENT: Final = 2
_NAMES_SHOWN_MAX: Final = 3


def averaging_warnings(layers: Sequence[TrainedStatistics]) -> list[str]:
    """Warn of the layers whose statistics a job would not reproduce. Raises `LearnerError` if they are malformed."""
    names = list(dict.fromkeys(layer.name for layer in layers if not _is_reproduced(layer)))
    if not names:
        return []
    more = len(names) - _NAMES_SHOWN_MAX
    return [
        Message.finding(
            "average-differs",
            "even with one member, the global model would not have the trained values of {tensors} and their "
            "variances. Pooling expects running statistics to change only by forward passes, so don't reset or assign "
            "them during a round. Or keep these layers at each member, with `exclude`.",
            tensors=", ".join(f"`{name}`" for name in names[:_NAMES_SHOWN_MAX])
            + (f" and {more} more" if more > 0 else ""),
        )
    ]


def _is_reproduced(layer: TrainedStatistics) -> bool:
    with np.errstate(all="ignore"):
        base, trained = np.array(layer.base, np.float32), np.array(layer.trained, np.float32)
        is_paired = base.size == trained.size > 0 and base.size % 2 == 0
        if not is_paired or not np.isfinite(np.stack([base, trained])).all() or not 0 <= layer.progress <= 1:
            raise LearnerError("The training process reported invalid BatchNorm statistics.")
        mean, variance = _decoded(trained)
        averaged_mean, averaged_variance = _decoded(_average_alone(base, trained, layer.progress))
        has_mean = np.abs(averaged_mean - mean) <= _TOLERANCE * np.sqrt(variance) + 1e-5 * np.abs(mean)
        has_variance = np.abs(averaged_variance - variance) <= _TOLERANCE * variance
    return bool(has_mean.all() and has_variance.all())


def _average_alone(base: Float32s, trained: Float32s, progress: float) -> Float32s:
    """The next global model of a job whose model is this layer."""
    channels = base.size // 2
    pooled = (NormLayer(0, channels, channels),)
    buffers = Buffers((Span(0, base.size),), pooled, (), has_progress=True)
    layout = Layout(base.size + buffers.added)
    targets = Progress(pooled).targets(base, trained, [progress])
    steps = Quantizer(layout, base, targets, _EXPONENT, pooled=pooled, progress=[progress])
    update = Packer(layout, steps, bytes(32), None, 1).finish().update
    leaves = [update.leaves(*span) for span in layout.chunks(0, layout.count)]
    total = Total(layout, [reduce_range(layout, 0, layout.count, [leaves], [1])], [1], None)
    averaged = np.empty_like(base)
    Application(base, total, _EXPONENT, averaged, buffers=buffers).apply_all()
    return averaged


def _decoded(statistics: Float32s) -> tuple[Float32s, Float32s]:
    means, log_variances = np.split(statistics * STATISTICS_SCALE, 2)
    return means, np.exp(log_variances) + _EPSILON
