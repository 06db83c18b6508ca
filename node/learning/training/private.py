"""Differentially private training: full-batch gradient descent with per-example clipping and Gaussian noise.

This is DP-SGD (Abadi et al. 2016) at sampling rate 1. The rows influence the model only through `_noisy_gradient`, and
no row can make it fail. With a `unit`, a person's mean gradient takes the place of a row's (McMahan et al. 2018).
If such a job has weights, each row is clipped and weighted before that mean is taken, because clipping the mean would
cancel the weight of a person's class.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Final

import numpy as np
import torch
from torch import nn

from node.base.ml.noise import standard_normal
from node.base.ml.normalization import BUFFER_SUFFIX, VARIANCE_SUFFIX
from node.learning.data.arrays import Indices
from node.learning.data.batches import Batches
from node.learning.program.seeding import seed_secretly
from node.learning.spec.preprocessing import Preprocessing
from node.learning.spec.privacy import counted_noun
from node.learning.spec.recipe import Recipe
from node.learning.training.losses import loss_function
from node.learning.training.private_clipping import Clipper, clip_factors
from node.learning.training.private_gradients import ExampleGradients, FailedRows, PrivateBatches, RowGradients
from node.learning.training.private_persons import PersonGroups
from node.learning.training.private_weights import RowWeights
from node.learning.training.round_terms import NoisyRound

CHUNK_VALUES_MAX: Final = 2**21
"""Limit on the per-example gradient values in memory at once, unless a single example has more."""


@dataclass(frozen=True, slots=True)
class RoundReport:
    """What a round has measured without noise. It must stay on this member."""

    loss: float
    """The last step's mean loss, without weights."""
    failed: FailedRows | None
    clipping: str
    """From `Clipper.report`."""

    @property
    def notes(self) -> list[str]:
        """What the member's operator is told."""
        if self.failed is None:
            return [self.clipping]
        return [str(self.failed), self.clipping]


def train_privately(
    recipe: Recipe,
    network: nn.Module,
    batches: Batches,
    weights: RowWeights,
    step: Callable[[], None],
    *,
    training_round: int,
    persons: Indices | None = None,
    add_noise: bool = True,
) -> RoundReport:
    """Take one noisy step per epoch.

    `batches` holds all the rows that the ledger's count covers, with the values of `weights`. `step` applies and clears
    the parameters' gradients. A job with a `unit` needs `persons`, which identifies each row's person. Only local
    previews may turn off `add_noise`. Raises `LearnerError`.
    """
    privacy = recipe.privacy
    assert privacy is not None, "the job is private"
    assert (persons is None) == (privacy.unit is None), "the rows have persons if and only if the job has a unit"
    groups = None if persons is None else PersonGroups(persons, weights.values)
    # Every step uses all rows, so a step and an epoch are the same, also in the accounting.
    steps = recipe.training.steps_per_round or batches.epochs
    count = batches.rows if groups is None else groups.count
    noisy = NoisyRound.of(recipe, training_round, steps, count, add_noise=add_noise)
    if groups is None or weights.is_weighted:
        trained_rows = batches.rows if weights.values is None else int(np.count_nonzero(weights.values))
        clipper = Clipper(noisy.max_grad_norm, steps * trained_rows)
    else:
        clipper = Clipper(noisy.max_grad_norm, steps * groups.trained, counted_noun(privacy.unit))
    loss_of = loss_function(weights.recipe)
    remedy = weights.remedy(network, batches, loss_of)
    examples = ExampleGradients(network, batches, loss_of)
    loss = take_steps(noisy, examples, batches, step, clipper, groups, is_weighted=weights.is_weighted)
    return RoundReport(loss, examples.failed, clipper.report(remedy))


def take_steps(
    noisy: NoisyRound,
    examples: ExampleGradients,
    batches: PrivateBatches,
    step: Callable[[], None],
    clipper: Clipper,
    groups: PersonGroups | None = None,
    *,
    is_weighted: bool = False,
) -> float:
    """Give the parameters their noisy gradients, and call `step`, for each step. Return the last step's loss.

    With `is_weighted`, the rows of `groups` are clipped before they are averaged.
    """
    seed_secretly()
    loss = 0.0
    for epoch in range(1, noisy.steps + 1):
        gradient, loss = _noisy_gradient(noisy, examples, batches, clipper, groups, is_weighted, epoch)
        for value, part in zip(examples.parameters, examples.split(gradient / noisy.divisor), strict=True):
            value.grad = part.to(value.dtype).to(value.device).view_as(value)
        step()
    return loss


def _noisy_gradient(
    noisy: NoisyRound,
    examples: ExampleGradients,
    batches: PrivateBatches,
    clipper: Clipper,
    groups: PersonGroups | None,
    is_weighted: bool,
    epoch: int,
) -> tuple[torch.Tensor, float]:
    """Return the sum of all examples' or persons' clipped gradients plus noise, and the mean loss."""
    chunk_rows = min(noisy.chunk_rows_max, max(1, CHUNK_VALUES_MAX // examples.length))
    total = noisy.deviation * gaussian_noise(examples.length).to(examples.device)
    total_loss = 0.0

    def chunks() -> Iterator[RowGradients]:
        nonlocal total_loss
        for rows in batches.chunks(epoch, chunk_rows, None if groups is None else groups.order):
            chunk = examples.compute(rows)
            total_loss += chunk.losses.sum().item()
            yield chunk

    def clipped(chunk: RowGradients) -> torch.Tensor:
        return chunk.gradients.mul_(clipper.factors(chunk.gradients, chunk.weights)[:, None])

    if groups is None:
        for chunk in chunks():
            total += clipper.factors(chunk.gradients, chunk.weights) @ chunk.gradients
    elif is_weighted:
        for means in groups.means(map(clipped, chunks())):
            # A mean of clipped rows is within the norm. Clipping it keeps the guarantee independent of the weights.
            total += clip_factors(torch.linalg.vector_norm(means, dim=1), noisy.max_grad_norm) @ means
    else:
        for means in groups.means(chunk.gradients for chunk in chunks()):
            total += clipper.factors(means) @ means
    return total, total_loss / batches.rows


def with_base_buffers(preprocessing: Preprocessing, parameters: bytes, base: bytes) -> bytes:
    """Return the flat vector `parameters` with the buffers of `base`, because buffers get no noise."""
    parts, start = [], 0
    for tensor in preprocessing.layout:
        source = base if tensor.name.endswith((BUFFER_SUFFIX, VARIANCE_SUFFIX)) else parameters
        parts.append(memoryview(source)[start : start + 4 * tensor.length])
        start += 4 * tensor.length
    return b"".join(parts)


def gaussian_noise(count: int) -> torch.Tensor:
    """Return standard normal float64 values from the operating system's secure random generator."""
    return torch.from_numpy(standard_normal(count))
