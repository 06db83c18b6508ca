"""Differentially private training: full-batch gradient descent with per-example clipping and Gaussian noise.

This is DP-SGD (Abadi et al. 2016) at sampling rate 1. The rows influence the model only through `_noisy_gradient`, and
no row can make it fail. Importing Opacus takes seconds, so only private jobs import this module.
"""

import math
import os
import warnings
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from typing import Final

import numpy as np
import torch
from opacus import GradSampleModule
from torch import nn

from node.learning.data.batches import Batches
from node.learning.data.holdout import HOLDOUT_DIVISOR
from node.learning.program.loader import program_function, wrap_program_errors
from node.learning.program.seeding import seed_secretly
from node.learning.spec.preprocessing import Preprocessing
from node.learning.spec.recipe import Recipe
from node.learning.training.losses import Loss
from node.ml.accounting import noise_multiplier
from node.ml.normalization import BUFFER_SUFFIX, VARIANCE_SUFFIX
from node.ml.ports import LearnerError

CHUNK_VALUES_MAX: Final = 2**21
"""Limit on the per-example gradient values in memory at once, unless a single example has more."""
CHUNK_ROWS_MAX: Final = 4096


class ExampleGradients:
    """Computes each example's gradient, while `opacus_hooks` are attached to the network."""

    def __init__(self, recipe: Recipe, network: nn.Module, batches: Batches, loss_of: Loss) -> None:
        self.parameters = [value for value in network.parameters() if value.requires_grad]
        self.length = sum(value.numel() for value in self.parameters)
        device = self.parameters[0].device
        # Apple GPUs have no float64.
        self.device = torch.device("cpu") if device.type == "mps" else device
        self._network = network
        self._batches = batches
        self._loss_of = loss_of
        # A program's `loss` ignores sample weights, as in other jobs, but held-out rows still count as zero.
        self._is_weighted = program_function(recipe, "loss") is None

    def compute(self, rows: torch.Tensor) -> tuple[torch.Tensor, float]:
        """Return weighted float64 gradients of shape (rows, `length`), and the mean loss. Raises `LearnerError`."""
        self._clear()
        gradients = self.zeros(len(rows))
        with wrap_program_errors("the backward pass"):
            inputs, targets, weights = self._batches.take(rows)
            # Unit weights make the default loss average each example separately. Otherwise it divides by the chunk's
            # number of mask elements that are not ignored, so one example would scale the others' gradients.
            ones = None if targets is None else torch.ones(len(rows), device=targets.device)
            loss = self._loss_of(self._network, inputs, targets, ones)
            loss.backward()  # type: ignore[no-untyped-call]
            for value, columns in zip(self.parameters, self.split(gradients), strict=True):
                if (samples := getattr(value, "grad_sample", None)) is not None:
                    columns.copy_(samples.reshape(columns.shape).to(self.device))
        if weights is not None:
            gradients *= (weights if self._is_weighted else weights > 0).to(self.device)[:, None]
        return gradients, loss.item()

    def zeros(self, rows: int) -> torch.Tensor:
        """Return zero gradients for this many rows."""
        return torch.zeros(rows, self.length, dtype=torch.float64, device=self.device)

    def split(self, flat: torch.Tensor) -> Sequence[torch.Tensor]:
        """Split the last dimension into one view per parameter."""
        return torch.split(flat, [value.numel() for value in self.parameters], dim=-1)

    def _clear(self) -> None:
        """Drop what the previous pass left, even if it was interrupted."""
        for value in self.parameters:
            value.grad = None
            vars(value).update(grad_sample=None, _forward_counter=0)
            vars(value).pop("_current_grad_sample", None)
        for layer in self._network.modules():
            if any(value.requires_grad for value in layer.parameters(recurse=False)):
                vars(layer).pop("activations", None)
                vars(layer).pop("max_batch_len", None)


@contextmanager
def opacus_hooks(network: nn.Module) -> Iterator[None]:
    """Make backward passes record per-example gradients. Raises `LearnerError` if Opacus rejects the network."""
    with ExitStack() as stack:
        stack.enter_context(warnings.catch_warnings())
        warnings.filterwarnings("ignore", "Full backward hook is firing")
        # Backward hooks forbid modifying a layer's output in place.
        for layer in network.modules():
            if getattr(layer, "inplace", False) is True:
                vars(layer)["inplace"] = False
                stack.callback(setattr, layer, "inplace", True)
        with wrap_program_errors("Opacus"):
            stack.callback(GradSampleModule(network).to_standard_module)
        stack.callback(network.zero_grad)
        yield


def train_privately(
    recipe: Recipe,
    network: nn.Module,
    batches: Batches,
    loss_of: Loss,
    step: Callable[[], None],
    *,
    training_round: int,
    add_noise: bool = True,
) -> float:
    """Take one noisy step per epoch, and return the last epoch's loss, which must stay on this member.

    `batches` holds all the rows that the ledger counts, and held-out rows have weight 0. `step` applies and clears the
    parameters' gradients. Only local previews may turn off `add_noise`. Raises `LearnerError`.
    """
    privacy, epochs = recipe.privacy, recipe.training.epochs
    assert privacy is not None, "the job is private"
    if not 1 <= training_round <= privacy.rounds:
        raise LearnerError(
            f"Refusing to train round {training_round}: the job's privacy guarantee covers rounds 1 to "
            f"{privacy.rounds}. Propose a new job for more rounds."
        )
    deviation = privacy.max_grad_norm * noise_multiplier(privacy.cost, privacy.rounds * epochs) if add_noise else 0.0
    # The actual number of training rows depends on the data, so divide by its expectation.
    divisor = batches.rows * (1 - 1 / HOLDOUT_DIVISOR if recipe.held_out else 1)
    examples = ExampleGradients(recipe, network, batches, loss_of)
    seed_secretly()
    loss = 0.0
    with opacus_hooks(network):
        for epoch in range(1, epochs + 1):
            gradient, loss = _noisy_gradient(recipe, examples, batches, epoch, deviation)
            for value, part in zip(examples.parameters, examples.split(gradient / divisor), strict=True):
                value.grad = part.to(value.dtype).to(value.device).view_as(value)
            step()
    return loss


def _noisy_gradient(
    recipe: Recipe, examples: ExampleGradients, batches: Batches, epoch: int, deviation: float
) -> tuple[torch.Tensor, float]:
    """Return the sum of all examples' clipped gradients plus noise, and the mean loss."""
    assert recipe.privacy is not None, "the job is private"
    chunk_rows = min(recipe.training.batch_rows or CHUNK_ROWS_MAX, max(1, CHUNK_VALUES_MAX // examples.length))
    total = deviation * gaussian_noise(examples.length).to(examples.device)
    total_loss = 0.0
    for rows in batches.chunks(epoch, chunk_rows):
        gradients, loss = _gradients_or_zero(examples, rows)
        total += clipped_sum(gradients, recipe.privacy.max_grad_norm)
        total_loss += loss * len(rows) if math.isfinite(loss) else 0.0
    return total, total_loss / batches.rows


def _gradients_or_zero(examples: ExampleGradients, rows: torch.Tensor) -> tuple[torch.Tensor, float]:
    """Return the gradients and mean loss. A row on which the program raises an exception gets a zero gradient."""
    try:
        return examples.compute(rows)
    except LearnerError:
        # Other members would see a failure, so it would reveal that such a row exists.
        if len(rows) == 1:
            return examples.zeros(1), 0.0
    parts = [_gradients_or_zero(examples, half) for half in rows.chunk(2)]
    return torch.cat([part for part, _ in parts]), sum(len(part) * loss for part, loss in parts) / len(rows)


def with_base_buffers(preprocessing: Preprocessing, parameters: bytes, base: bytes) -> bytes:
    """Return the flat vector `parameters` with the buffers of `base`, because buffers get no noise."""
    parts, start = [], 0
    for tensor in preprocessing.layout:
        source = base if tensor.name.endswith((BUFFER_SUFFIX, VARIANCE_SUFFIX)) else parameters
        parts.append(memoryview(source)[start : start + 4 * tensor.length])
        start += 4 * tensor.length
    return b"".join(parts)


def clipped_sum(gradients: torch.Tensor, norm_max: float) -> torch.Tensor:
    """Sum the rows, each clipped to the L2 norm `norm_max`. Rows that are not finite count as zero."""
    norms = torch.linalg.vector_norm(gradients, dim=1)
    is_finite = norms.isfinite()
    if not is_finite.all():
        gradients, norms = gradients[is_finite], norms[is_finite]
    total: torch.Tensor = (norm_max / norms.clamp_min(norm_max)) @ gradients
    return total


def gaussian_noise(count: int) -> torch.Tensor:
    """Return standard normal float64 values from the operating system's secure random generator."""
    integers = np.frombuffer(os.urandom(8 * count), np.uint64) >> np.uint64(12)
    # The midpoints of 2**52 equal intervals are exact in float64, symmetric, and never 0 or 1.
    noise: torch.Tensor = torch.special.ndtri(torch.from_numpy((integers + 0.5) / 2**52))
    return noise
