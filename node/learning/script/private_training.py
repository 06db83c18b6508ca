"""Trains copies of a script's model and optimizer with the private loop of `training.private`."""

import copy
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from typing import Any, Final

import torch
from torch import nn
from torch.optim import Optimizer

from node.learning.data.batches import Batch
from node.learning.data.collation import collate, to_device
from node.learning.program.loader import format_names, wrap_program_errors
from node.learning.program.modes import training_mode
from node.learning.script.environment import ScriptError
from node.learning.script.private_classes import ClassWeights, LossFunction
from node.learning.training.losses import custom_loss
from node.learning.training.private import RoundReport, take_steps
from node.learning.training.private_checks import PROBE_ROWS, require_independent, require_supported_layers
from node.learning.training.private_clipping import Clipper
from node.learning.training.private_gradients import ExampleGradients
from node.learning.training.private_weights import weights_examples
from node.learning.training.round_terms import NoisyRound

CHUNK_ROWS_MAX: Final = 256
"""A script has no `batch_rows`, and the activations of thousands of images may not fit in memory."""
_REMEDY: Final = (
    "Remove the weights from the loss, and pass public ones as lepton.private(..., class_weights=[1, 9]), which apply "
    "after clipping."
)


class DatasetBatches:
    """Reads a map-style data set as `PrivateBatches`. Nothing combines its examples but stacking."""

    def __init__(
        self, dataset: Any, indices: Sequence[int], device: torch.device, class_weights: ClassWeights | None
    ) -> None:
        self.rows = len(indices)
        self._dataset = dataset
        self._indices = indices
        self._device = device
        self._class_weights = class_weights

    def chunks(self, number: int, rows_max: int, order: torch.Tensor | None = None) -> Iterator[torch.Tensor]:
        """Yield every row exactly once."""
        return iter(torch.split(torch.arange(self.rows), min(rows_max, CHUNK_ROWS_MAX)))

    def take(self, indices: torch.Tensor) -> Batch:
        """Read these rows. Raises `LearnerError`."""
        with wrap_program_errors("the data set"):
            batch = collate([self._dataset[self._indices[index]] for index in indices.tolist()])
            inputs = to_device(batch, self._device)
        weights = None if self._class_weights is None else self._class_weights.of(batch, len(indices))
        return Batch(inputs, None, weights)


class PrivateTrainer:
    """Holds the model and optimizer as they were at its creation, and starts every round from new copies of them.

    So nothing that the script does later reaches an update. Nor does momentum carry over from a round that was
    discarded, and therefore never charged. Methods raise `LearnerError`.
    """

    def __init__(
        self, model: nn.Module, optimizer: Optimizer, dataset: Any, loss: LossFunction, class_weights: Any = None
    ) -> None:
        _require_supported(model, optimizer)
        self._class_weights = None if class_weights is None else ClassWeights(class_weights)
        with wrap_program_errors("copying the model and optimizer"):
            self._original = copy.deepcopy((model, optimizer))
        self._dataset = dataset
        self._loss_of = partial(custom_loss, loss)
        self._device = next(value for value in model.parameters() if value.requires_grad).device
        self.count = len(dataset)

    def stale_tensors(self, model: nn.Module) -> list[str]:
        """The names of the model's frozen tensors that have changed since it was copied. No round updates those."""
        original, _ = self._original
        copied = original.state_dict()
        stale = []
        for name, value in model.state_dict(keep_vars=True).items():
            is_frozen = isinstance(value, torch.Tensor) and not value.requires_grad
            if is_frozen and (name not in copied or not torch.equal(value.cpu(), copied[name].cpu())):
                stale.append(name)
        return stale

    def check(self) -> None:
        """Reject what private training cannot protect, or would train differently than written."""
        model, optimizer = copy.deepcopy(self._original)
        indices = [row * self.count // PROBE_ROWS for row in range(PROBE_ROWS)]
        batches = DatasetBatches(self._dataset, indices, self._device, self._class_weights)
        examples = ExampleGradients(model, batches, self._loss_of)
        with torch.enable_grad(), training_mode(model):
            require_supported_layers(model)
            if not examples.of_batch(torch.arange(PROBE_ROWS))[0].any():
                raise ScriptError(
                    "The gradient of `loss` is zero. It must call the model that it gets as its first argument, "
                    "because lepton.private trains a copy."
                )
            require_independent(model, examples)
        _require_steps(optimizer, examples.parameters)

    def train(
        self, base: Mapping[str, torch.Tensor], noisy: NoisyRound, rate_factor: float
    ) -> tuple[dict[str, torch.Tensor], RoundReport]:
        """Run a round from the tensors in `base`. Return the trainable parameters, and what the round has measured."""
        model, optimizer = copy.deepcopy(self._original)
        tensors = dict(model.named_parameters(remove_duplicate=False)) | dict(model.named_buffers("", True, False))
        for name, value in base.items():
            tensors[name].detach().copy_(value)
        for group in optimizer.param_groups:
            group["lr"] = group["lr"] * rate_factor

        def step() -> None:
            optimizer.step()
            model.zero_grad()

        batches = DatasetBatches(self._dataset, range(self.count), self._device, self._class_weights)
        examples = ExampleGradients(model, batches, self._loss_of)
        clipper = Clipper(noisy.max_grad_norm, noisy.steps * self.count)
        with torch.enable_grad(), training_mode(model):
            remedy = _REMEDY if weights_examples(model, batches, self._loss_of) else None
            loss = take_steps(noisy, examples, batches, step, clipper)
        trained = {name: value.detach() for name, value in model.named_parameters() if value.requires_grad}
        return trained, RoundReport(loss, examples.failed, clipper.report(remedy))


def _require_supported(model: nn.Module, optimizer: Optimizer) -> None:
    trainable = {name: value for name, value in model.named_parameters() if value.requires_grad}
    if not trainable:
        raise ScriptError("The model has no trainable parameters. Check `requires_grad`.")
    if names := [name for name, value in trainable.items() if value.element_size() < 4]:
        raise ScriptError(
            f"lepton.private needs float32 parameters, because small steps round to nothing in 16 bits. Convert "
            f"{format_names(names)} with model.float()."
        )
    own = set(model.parameters())
    if not all(value in own for group in optimizer.param_groups for value in group["params"]):
        raise ScriptError("The optimizer has parameters that the model lacks. Pass one module that has all of them.")
    # Adagrad has a state before its first step.
    if any(state and state.get("step", 1) != 0 for state in optimizer.state.values()):
        raise ScriptError("The optimizer has already taken a step, without noise. Give lepton.private a new one.")


def _require_steps(optimizer: Optimizer, parameters: Sequence[torch.Tensor]) -> None:
    for value in parameters:
        value.grad = torch.zeros_like(value)
    try:
        optimizer.step()
        float(optimizer.param_groups[0]["lr"])
    except Exception as error:
        # The optimizer can be anybody's code.
        raise ScriptError(
            f"A copy of {type(optimizer).__name__} cannot take a step from one gradient at a given learning rate "
            f"({type(error).__name__}: {error}). Use an optimizer such as SGD or AdamW."
        ) from error
