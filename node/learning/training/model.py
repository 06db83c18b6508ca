"""Local training and inference in PyTorch.

Parameters are passed as a flat little-endian float32 vector in the preprocessing's layout.
"""

import hashlib
import math
from collections.abc import Callable
from contextlib import nullcontext
from numbers import Real
from typing import Any, Final, assert_never

import numpy as np
import torch
from torch import nn

from node.base.ports import LearnerError
from node.learning.data.batches import Batches
from node.learning.data.features import Matrix
from node.learning.data.table import Floats, Rows, untransformed
from node.learning.program.devices import select_device
from node.learning.program.instance import instance_of
from node.learning.program.loader import (
    ProgramError,
    build,
    config_of,
    load_tensors,
    program_function,
    shared_tensors,
    training_mode,
    wrap_program_errors,
)
from node.learning.spec.modelfile import finite_parameters
from node.learning.spec.preprocessing import Preprocessing
from node.learning.spec.recipe import Numeric, Program, Recipe
from node.learning.training.batchnorm import adjusted_for_pooling
from node.learning.training.optimizers import Adam, Optimizer, Sgd
from node.learning.training.proximal import ProximalTerm

PROBE_ROWS_MAX: Final = 32
"""Number of rows used to test whether a program's predictions depend on unsaved state."""

Predictions = np.ndarray[Any, np.dtype[np.float64]]


class Network(nn.Module):
    """An MLP with ReLU activations, or a linear model if it has one layer. Outputs logits or a regression value."""

    def __init__(self, preprocessing: Preprocessing) -> None:
        super().__init__()
        shapes = [tensor.shape for tensor in preprocessing.layout if len(tensor.shape) == 2]
        # The parameters come from the flat vector, so skip torch's random initialization.
        self.layers = nn.ModuleList(
            nn.utils.skip_init(nn.Linear, inputs, outputs)  # type: ignore[no-untyped-call]
            for outputs, inputs in shapes
        )

    def forward(self, inputs: torch.Tensor) -> torch.Tensor:
        """Map inputs of shape (rows, width) to (rows,) or (rows, classes)."""
        for layer in self.layers[:-1]:
            inputs = torch.relu(layer(inputs))
        outputs: torch.Tensor = self.layers[-1](inputs)
        return outputs if outputs.shape[1] > 1 else outputs.squeeze(1)


def load(preprocessing: Preprocessing, parameters: bytes) -> nn.Module:
    """Return the network with these parameters loaded. Raises `LearnerError` if they are invalid."""
    flat = torch.from_numpy(finite_parameters(preprocessing, parameters, "The base model").copy())
    network: nn.Module
    if isinstance(preprocessing.recipe.model, Program):
        network = instance_of(preprocessing).module
    else:
        network = Network(preprocessing)
    tensors = {}
    start = 0
    for tensor in preprocessing.layout:
        tensors[tensor.name] = flat[start : start + tensor.length].view(tensor.shape)
        start += tensor.length
    network.to(select_device(preprocessing.length))
    load_tensors(network, tensors)
    return network


def dump(preprocessing: Preprocessing, network: nn.Module) -> bytes:
    """Return the network's parameters as a flat vector."""
    tensors = shared_tensors(network)
    for tensor in preprocessing.layout:
        if tensor.name not in tensors or tensors[tensor.name].shape != tensor.shape:
            raise ProgramError(
                f"Training removed or reshaped `{tensor.name}`. Keep the tensors that build_model creates."
            )
    flat = torch.cat([tensors[tensor.name].reshape(-1) for tensor in preprocessing.layout])
    return flat.cpu().numpy().astype("<f4", copy=False).tobytes()


def train(
    preprocessing: Preprocessing,
    base: bytes,
    features: Matrix,
    labels: Floats,
    weights: Floats | None = None,
    *,
    training_round: int,
    stream: str,
    progress: Callable[[str], None],
    add_noise: bool = True,
) -> tuple[bytes, float]:
    """Run one round of local training.

    Args:
        preprocessing: The job's recipe and tensor layout.
        base: The parameters to start from.
        features: Model inputs, one per row.
        labels: Training targets, one per row.
        weights: Sample weights, or None for uniform weights.
        training_round: The round number, starting at 1.
        stream: The member's name. It seeds the shuffle, along with the data, the recipe's seed and the round.
        progress: Called with a progress line at least once per epoch.
        add_noise: False omits a private job's noise, for local previews.

    Returns:
        The new parameters and the mean loss of the last epoch.

    Raises:
        LearnerError: The loss or a parameter is not finite, or the program failed.
    """
    recipe = preprocessing.recipe
    if recipe.privacy is not None:
        network = load(preprocessing, base)
        batches = Batches(recipe, features, labels, weights, "", next(network.parameters()).device, progress)
        return _train_private(preprocessing, base, network, batches, training_round, add_noise)
    seed = f"{recipe.seed} {stream} {training_round} {_digest(features, labels)}"
    instance = instance_of(preprocessing) if isinstance(recipe.model, Program) else None
    with nullcontext() if instance is None else instance.training():
        network = load(preprocessing, base)
        # Seed dropout and any other randomness in the program.
        torch.manual_seed(int.from_bytes(hashlib.sha256(seed.encode()).digest()[:8], "big", signed=True))
        batches = Batches(recipe, features, labels, weights, seed, next(network.parameters()).device, progress)
        with training_mode(network), adjusted_for_pooling(network) if recipe.pools_statistics else nullcontext():
            if (custom := program_function(recipe, "train")) is not None:
                loss = _custom_loop(custom, recipe, network, batches, training_round)
            else:
                loss = _default_loop(recipe, network, batches, training_round)
        parameters = dump(preprocessing, network)
        finite_parameters(preprocessing, parameters, f"After round {training_round}, the model")
        if instance is not None:
            instance.stash_unsaved(lambda: _probe(preprocessing, parameters, features))
    return parameters, loss


def _train_private(
    preprocessing: Preprocessing,
    base: bytes,
    network: nn.Module,
    batches: Batches,
    training_round: int,
    add_noise: bool,
) -> tuple[bytes, float]:
    """Run one round of a private job. Only the noisy steps affect the result, or carry over to the next round."""
    from node.learning.training.private import train_privately, with_base_buffers

    recipe = preprocessing.recipe
    instance = instance_of(preprocessing) if isinstance(recipe.model, Program) else None
    with nullcontext() if instance is None else instance.training(), training_mode(network):
        loss_of, step = _loss(recipe), _stepper(recipe, network, training_round)
        loss = train_privately(
            recipe, network, batches, loss_of, step, training_round=training_round, add_noise=add_noise
        )
        parameters = with_base_buffers(preprocessing, dump(preprocessing, network), base)
    if instance is not None:
        instance.reset()
    finite_parameters(preprocessing, parameters, f"After round {training_round}, the model")
    return parameters, loss


def check_private_program(recipe: Recipe, rows: Rows | None = None) -> None:
    """Raise `ProgramError` if the job is private and its program is unfit for that. Pass `rows` if they are loaded."""
    if recipe.privacy is not None and isinstance(recipe.model, Program):
        from node.learning.training.private_checks import require_private

        require_private(recipe, build(recipe), _loss(recipe), rows)


def _probe(preprocessing: Preprocessing, parameters: bytes, features: Matrix) -> torch.Tensor:
    """Score a few rows, with torch's generator seeded so that the result is repeatable."""
    network = load(preprocessing, parameters).eval()
    rows = features[: min(PROBE_ROWS_MAX, preprocessing.recipe.training.batch_rows or PROBE_ROWS_MAX)]
    inputs = torch.tensor(rows, device=next(network.parameters()).device)
    torch.manual_seed(0)
    with torch.no_grad():
        return scores_of(network, inputs, preprocessing.recipe).clone()


def _default_loop(recipe: Recipe, network: nn.Module, batches: Batches, training_round: int) -> float:
    """Run the default training loop, and return the mean loss of the last epoch."""
    step, loss_of = _stepper(recipe, network, training_round), _loss(recipe)
    total = math.nan
    for epoch in range(1, recipe.training.epochs + 1):
        total = 0.0
        for inputs, targets, weights in batches.epoch(epoch):
            loss = loss_of(network, inputs, targets, weights)
            loss.backward()  # type: ignore[no-untyped-call]
            step()
            total += loss.item() * len(targets)
        _require_finite(total, f"epoch {epoch} of round {training_round}")
    return total / batches.rows


def _custom_loop(
    custom: Callable[..., Any], recipe: Recipe, network: nn.Module, batches: Batches, training_round: int
) -> float:
    """Run the program's `train`. Return the loss that it reports, or the loss on one batch if it returns None."""
    config = config_of(recipe) | {
        "round": _scheduled_round(recipe, training_round),
        "device": str(next(network.parameters()).device),
        "learning_rate": _learning_rate(recipe, training_round),
    }
    with wrap_program_errors("train"), ProximalTerm(network, recipe.training.proximal_mu).in_torch_optimizers():
        loss = custom(network, batches, config)
    network.zero_grad()
    if loss is None:
        loss = _loss(recipe)(network.eval(), *next(batches.epoch(recipe.training.epochs)))
    if isinstance(loss, torch.Tensor) and loss.numel() == 1:
        loss = loss.item()
    if not isinstance(loss, Real):
        raise ProgramError(f"train must return a scalar loss or None, got {type(loss).__name__}.")
    _require_finite(float(loss), f"round {training_round}")
    return float(loss)


def _require_finite(loss: float, where: str) -> None:
    if not math.isfinite(loss):
        raise LearnerError(f"The loss became NaN or infinite in {where}. Lower the learning rate.")


def predictions(preprocessing: Preprocessing, parameters: bytes, features: Matrix) -> Predictions:
    """Return each row's probability of label 1, its class probabilities, or its value in the label's units."""
    network = load(preprocessing, parameters).eval()
    recipe = preprocessing.recipe
    with torch.inference_mode():
        inputs = torch.from_numpy(features).to(next(network.parameters()).device)
        outputs = scores_of(network, inputs, recipe).cpu().double()
        if isinstance(recipe.label, Numeric):
            scaling = preprocessing.numeric[recipe.label.name]
            return untransformed(recipe.label, outputs.numpy() * scaling.scale + scaling.mean)
        probabilities: Predictions = (torch.softmax(outputs, 1) if recipe.classes else torch.sigmoid(outputs)).numpy()
    return probabilities


def scores_of(network: nn.Module, inputs: torch.Tensor, recipe: Recipe) -> torch.Tensor:
    """Compute outputs for evaluation or prediction, using the program's `predict` if it has one."""
    if (custom := program_function(recipe, "predict")) is None:
        return outputs_of(network, inputs, recipe)
    with wrap_program_errors("predict"):
        # Withhold the targets, so that metrics reflect performance on unlabelled rows.
        outputs = custom(network, (inputs, None))
        scores = outputs[0] if isinstance(outputs, tuple) else outputs
    return _check_shape("predict", scores, inputs.shape[0], recipe)


def outputs_of(network: nn.Module, inputs: torch.Tensor, recipe: Recipe) -> torch.Tensor:
    """Run the forward pass. Returns one logit per class, or one logit or value per row."""
    if not isinstance(recipe.model, Program):
        outputs: torch.Tensor = network(inputs)
        return outputs
    with wrap_program_errors("the model"):
        outputs = network(inputs)
    # Hugging Face models return an object with a `logits` attribute.
    return _check_shape("The model", getattr(outputs, "logits", outputs), inputs.shape[0], recipe)


def _check_shape(source: str, outputs: Any, rows: int, recipe: Recipe) -> torch.Tensor:
    shape = (rows, len(recipe.classes)) if recipe.classes else (rows,)
    if (
        not isinstance(outputs, torch.Tensor)
        or outputs.numel() != math.prod(shape)
        or outputs.shape[:1] not in ((rows,), ())
    ):
        actual = tuple(outputs.shape) if isinstance(outputs, torch.Tensor) else type(outputs).__name__
        raise ProgramError(f"{source} must return a tensor of shape {shape} for a batch of {rows}, got {actual}.")
    return outputs.reshape(shape)


Loss = Callable[[nn.Module, torch.Tensor, torch.Tensor, torch.Tensor | None], torch.Tensor]


def _loss(recipe: Recipe) -> Loss:
    """Return a function that computes a batch's mean loss from (network, inputs, targets, weights)."""
    if (custom := program_function(recipe, "loss")) is not None:
        return lambda network, inputs, targets, _weights: _custom_loss(custom, network, inputs, targets)

    def mean(
        network: nn.Module, inputs: torch.Tensor, targets: torch.Tensor, weights: torch.Tensor | None
    ) -> torch.Tensor:
        outputs = outputs_of(network, inputs, recipe)
        if weights is None:
            return _default_loss(recipe, outputs, targets, "mean")
        return (_default_loss(recipe, outputs, targets, "none") * weights).mean()

    return mean


def _custom_loss(
    custom: Callable[..., Any], network: nn.Module, inputs: torch.Tensor, targets: torch.Tensor
) -> torch.Tensor:
    with wrap_program_errors("loss"):
        loss = custom(network, (inputs, targets))
    if not isinstance(loss, torch.Tensor) or loss.numel() != 1 or not loss.requires_grad:
        raise ProgramError("loss(model, batch) must return a scalar tensor that depends on the model's parameters.")
    return loss.reshape(())


def _default_loss(recipe: Recipe, outputs: torch.Tensor, targets: torch.Tensor, reduction: str) -> torch.Tensor:
    if isinstance(recipe.label, Numeric):
        return nn.functional.mse_loss(outputs, targets, reduction=reduction)
    if recipe.classes:
        return nn.functional.cross_entropy(outputs, targets, reduction=reduction)
    positive = torch.tensor(recipe.training.positive_weight, device=outputs.device)
    return nn.functional.binary_cross_entropy_with_logits(outputs, targets, pos_weight=positive, reduction=reduction)


def _scheduled_round(recipe: Recipe, training_round: int) -> int:
    """Return the round number, including the rounds of the jobs that this one continues."""
    return training_round + (0 if recipe.start is None else recipe.start.rounds)


def _learning_rate(recipe: Recipe, training_round: int) -> float:
    training = recipe.training
    return training.learning_rate * training.learning_rate_decay ** _scheduled_round(recipe, training_round)


def _stepper(recipe: Recipe, network: nn.Module, training_round: int) -> Callable[[], None]:
    """Return a function that applies and clears the gradients. Call this while the network holds the base model."""
    optimizer = _optimizer(recipe, network, training_round)
    proximal = ProximalTerm(network, recipe.training.proximal_mu)

    def step() -> None:
        proximal.add_gradient()
        optimizer.step()

    return step


def _optimizer(recipe: Recipe, network: nn.Module, training_round: int) -> Optimizer:
    training, rate = recipe.training, _learning_rate(recipe, training_round)
    parameters: list[tuple[torch.Tensor, float]] = [
        (value, training.weight_decay if name.endswith("weight") else 0.0)
        for name, value in network.named_parameters()
        if value.requires_grad
    ]
    match training.optimiser:
        case "sgd":
            return Sgd(parameters, rate, training.momentum)
        case "adam":
            return Adam(parameters, rate)
        case other:
            assert_never(other)


def _digest(features: Matrix, labels: Floats) -> str:
    """Hash the data for the shuffle seed. Members that could predict the batches could solve for individual rows."""
    # Hash without copying, because the data may fill most of the available memory.
    digest = hashlib.sha256(features.reshape(-1).data)
    digest.update(labels.data)
    return digest.hexdigest()
