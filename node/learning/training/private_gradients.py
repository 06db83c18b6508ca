"""Computes each example's gradient for a private job.

The model and the loss see one example at a time, so no example can reach another's gradient through a batch, whatever
the layers are. `torch.func.vmap` runs many such passes at once. A plain loop runs what it does not support, such as
`nn.LSTM` or control flow that depends on the data.
"""

import warnings
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import Any, Final, NamedTuple, Protocol

import torch
from torch import nn
from torch.utils._pytree import tree_flatten, tree_unflatten

from node.base.ml.ports import LearnerError
from node.learning.data.batches import Batch
from node.learning.program.loader import wrap_program_errors
from node.learning.training.losses import Loss

_COPIES: Final = (1, 2)
"""How many copies of an example form its batch. Two have the same mean loss, and survive a model's `squeeze()`."""
_NOT_FINITE: Final = "The gradient is NaN or infinite."


class PrivateBatches(Protocol):
    """The part of `Batches` that a private job uses."""

    rows: int

    def chunks(self, number: int, rows_max: int, order: torch.Tensor | None = None) -> Iterator[torch.Tensor]: ...
    def take(self, indices: torch.Tensor) -> Batch: ...


@dataclass(frozen=True, slots=True)
class FailedRows:
    """The rows of a private round that counted as zero. Only the member's own operator may learn of them."""

    count: int
    rows: int
    reason: str
    """The first failure's message."""

    def __str__(self) -> str:
        if self.count == self.rows:
            return f"All {self.rows} rows failed in private training, so the update is only noise. {self.reason}"
        return f"{self.count} of {self.rows} rows failed in private training, and counted as zero. {self.reason}"


class RowGradients(NamedTuple):
    """The results of some rows, in float64."""

    gradients: torch.Tensor
    """They have shape (rows, values), and are multiplied by the weights."""
    losses: torch.Tensor
    weights: torch.Tensor


class ExampleGradients:
    """The gradients of a network's trainable parameters, as flat float64 vectors."""

    def __init__(self, network: nn.Module, batches: PrivateBatches, loss_of: Loss) -> None:
        self.parameters = [value for value in network.parameters() if value.requires_grad]
        self.length = sum(value.numel() for value in self.parameters)
        device = self.parameters[0].device
        # Apple GPUs have no float64.
        self.device = torch.device("cpu") if device.type == "mps" else device
        self._network = network
        self._batches = batches
        self._loss_of = loss_of
        self._vmap_copies: dict[tuple[Any, ...], int | None] = {}
        """For each shape of example that the round has seen, its number of copies under vmap, or None for the loop."""
        self._failed: set[int] = set()
        self._reason = ""

    @property
    def failed(self) -> FailedRows | None:
        """The rows that `compute` has counted as zero so far."""
        return FailedRows(len(self._failed), self._batches.rows, self._reason) if self._failed else None

    def compute(self, rows: torch.Tensor) -> RowGradients:
        """Return the rows' weighted gradients and their losses. Both are zero for a row that fails.

        It never raises an exception, because other members would see the failure and learn that such a row exists.
        """
        try:
            batch = self._batches.take(rows)
            if (copies := self._copies_under_vmap(batch, len(rows))) is not None:
                gradients, losses = self._vectorized(batch, copies)
            elif len(rows) == 1:
                gradients, losses = (value[None] for value in self.of_example(rows))
            else:
                return self._compute_each(torch.split(rows, 1))
        except LearnerError as error:
            if len(rows) > 1:
                return self._compute_each(rows.chunk(2))
            self._record_failure(rows, str(error))
            zeros = torch.zeros(1, self.length, dtype=torch.float64, device=self.device)
            return RowGradients(zeros, zeros.new_zeros(1), zeros.new_zeros(1))
        weights = torch.ones_like(losses)
        if batch.weights is not None:
            weights = self._as_float64(batch.weights)
            gradients *= weights[:, None]
        is_invalid = ~torch.linalg.vector_norm(gradients, dim=1).isfinite()
        if is_invalid.any():
            self._record_failure(rows[is_invalid.cpu()], _NOT_FINITE)
            gradients[is_invalid] = 0
        return RowGradients(gradients, losses.nan_to_num(0, 0, 0), weights)

    def of_example(self, row: torch.Tensor) -> tuple[torch.Tensor, torch.Tensor]:
        """Like `of_batch`, for one row."""
        for copies in _COPIES[:-1]:
            with suppress(LearnerError):
                return self.of_batch(row.repeat(copies))
        return self.of_batch(row.repeat(_COPIES[-1]))

    def of_batch(self, rows: torch.Tensor) -> tuple[torch.Tensor, torch.Tensor]:
        """Return the unweighted gradient and the loss from one ordinary backward pass. Raises `LearnerError`."""
        inputs, targets, _ = self._batches.take(rows)
        try:
            with wrap_program_errors("the backward pass"):
                loss = self._loss(inputs, targets)
                loss.backward()  # type: ignore[no-untyped-call]
            parts = [torch.zeros_like(value) if value.grad is None else value.grad for value in self.parameters]
        finally:
            for value in self.parameters:
                value.grad = None
        return self._as_float64(torch.cat([part.to_dense().reshape(-1) for part in parts])), self._as_float64(loss)

    def split(self, flat: torch.Tensor) -> Sequence[torch.Tensor]:
        """Split the last dimension into one view per parameter."""
        return torch.split(flat, [value.numel() for value in self.parameters], dim=-1)

    def _compute_each(self, parts: Sequence[torch.Tensor]) -> RowGradients:
        gradients, losses, weights = zip(*map(self.compute, parts), strict=True)
        return RowGradients(torch.cat(gradients), torch.cat(losses), torch.cat(weights))

    def _record_failure(self, rows: torch.Tensor, reason: str) -> None:
        self._failed.update(rows.tolist())
        self._reason = self._reason or reason

    def _loss(self, inputs: Any, targets: torch.Tensor | None) -> torch.Tensor:
        # Unit weights make the default loss a mean over examples, even if parts of their masks are ignored.
        ones = None if targets is None else torch.ones(len(targets), device=targets.device)
        return self._loss_of(self._network, inputs, targets, ones)

    def _as_float64(self, value: torch.Tensor) -> torch.Tensor:
        return value.detach().to(self.device).double()

    def _copies_under_vmap(self, batch: Batch, rows: int) -> int | None:
        """Try vmap on zeros. It rounds differently from the loop, so other rows' values must not affect the choice."""
        if not _is_stacked((batch.inputs, batch.targets), rows):
            return None
        leaves, structure = tree_flatten((batch.inputs, batch.targets))
        key = (structure, *(None if leaf is None else (leaf.shape[1:], leaf.dtype) for leaf in leaves))
        if key not in self._vmap_copies:
            zeros = [None if leaf is None else torch.zeros_like(leaf[:1]) for leaf in leaves]
            inputs, targets = tree_unflatten(zeros, structure)
            probe = batch._replace(inputs=inputs, targets=targets)
            self._vmap_copies[key] = next((copies for copies in _COPIES if self._supports_vmap(probe, copies)), None)
        return self._vmap_copies[key]

    def _supports_vmap(self, batch: Batch, copies: int) -> bool:
        # vmap substitutes other tensors for the parameters, so it would skip their hooks.
        if any(value._backward_hooks for value in self.parameters):
            return False
        try:
            self._vectorized(batch, copies)
        except LearnerError:
            return False
        return True

    def _vectorized(self, batch: Batch, copies: int) -> tuple[torch.Tensor, torch.Tensor]:
        """Return each example's unweighted gradient and loss, with vmap. Raises `LearnerError`."""
        leaves, structure = tree_flatten((batch.inputs, batch.targets))

        def example_loss(values: list[torch.Tensor], example: list[torch.Tensor | None]) -> torch.Tensor:
            stacked = [None if leaf is None else torch.stack([leaf] * copies) for leaf in example]
            with _substituted(self._network, dict(zip(self.parameters, values, strict=True))):
                return self._loss(*tree_unflatten(stacked, structure))

        dimensions = (None, [None if leaf is None else 0 for leaf in leaves])
        with wrap_program_errors("the backward pass"), warnings.catch_warnings():
            warnings.filterwarnings("ignore", "There is a performance drop")
            function = torch.func.vmap(torch.func.grad_and_value(example_loss), dimensions, randomness="different")
            parts, losses = function([value.detach() for value in self.parameters], leaves)
        if losses.requires_grad:
            raise LearnerError("The program uses a parameter through a reference outside its module.")
        gradients = torch.cat([part.reshape(len(losses), -1) for part in parts], 1)
        return self._as_float64(gradients), self._as_float64(losses)


def _is_stacked(batch: Any, rows: int) -> bool:
    """Whether each field is a tensor with one entry per example. Examples of different shapes form a list."""
    if isinstance(batch, dict | tuple):
        return all(_is_stacked(field, rows) for field in (batch.values() if isinstance(batch, dict) else batch))
    return batch is None or (isinstance(batch, torch.Tensor) and batch.shape[:1] == (rows,))


@contextmanager
def _substituted(network: nn.Module, values: Mapping[nn.Parameter, torch.Tensor]) -> Iterator[None]:
    """Replace parameters temporarily. `torch.func.functional_call` fails to restore a layer that has two names."""
    slots: list[tuple[Any, str, nn.Parameter]] = [
        (layer._parameters, name, value)
        for layer in network.modules()
        for name, value in layer._parameters.items()
        if value is not None and value in values
    ]
    try:
        for table, name, value in slots:
            table[name] = values[value]
        yield
    finally:
        for table, name, value in slots:
            table[name] = value
