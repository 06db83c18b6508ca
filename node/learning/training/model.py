"""The models in PyTorch, and their training: kept small enough to read in one sitting.

Responsible for the forward pass, the loss and the optimiser. Rows, features and files are left to others; parameters
come and go as the flat little-endian float32 vector that the preparation lays out.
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
from node.learning.data.table import Floats, as_written
from node.learning.program.devices import prepare_for
from node.learning.program.instance import instance_of
from node.learning.program.loader import (
    ProgramError,
    config_of,
    explained,
    own_function,
    put_tensors,
    shared_tensors,
    training_mode,
)
from node.learning.spec.modelfile import finite_parameters
from node.learning.spec.preprocessing import Preprocessing
from node.learning.spec.recipe import Numeric, Program, Recipe
from node.learning.training.batchnorm import adjusted_for_pooling
from node.learning.training.optimizers import Adam, Optimiser, Sgd

PROBE_ROWS_MAX: Final = 32
"""Rows that show whether a program's predictions depend on unsaved state."""

Predictions = np.ndarray[Any, np.dtype[np.float64]]


class Network(nn.Module):
    """Linear layers with rectifiers between them; with one layer it is a linear model. Answers logits, or a number."""

    def __init__(self, preparation: Preprocessing) -> None:
        super().__init__()
        shapes = [tensor.shape for tensor in preparation.layout if len(tensor.shape) == 2]
        # skip_init: the parameters come from the flat vector, never from torch's own chance.
        self.layers = nn.ModuleList(
            nn.utils.skip_init(nn.Linear, inputs, outputs)  # type: ignore[no-untyped-call]
            for outputs, inputs in shapes
        )

    def forward(self, inputs: torch.Tensor) -> torch.Tensor:
        """(rows, width) to (rows,), or to (rows, classes)."""
        for layer in self.layers[:-1]:
            inputs = torch.relu(layer(inputs))
        answers: torch.Tensor = self.layers[-1](inputs)
        return answers if answers.shape[1] > 1 else answers.squeeze(1)


def load(preparation: Preprocessing, parameters: bytes) -> nn.Module:
    """The network with these parameters. Raises `LearnerError` if they are not finite or not as many as needed."""
    flat = torch.from_numpy(finite_parameters(preparation, parameters, "The base model").copy())
    network: nn.Module
    if isinstance(preparation.recipe.model, Program):
        network = instance_of(preparation).module
    else:
        network = Network(preparation)
    tensors = {}
    start = 0
    for tensor in preparation.layout:
        tensors[tensor.name] = flat[start : start + tensor.length].view(tensor.shape)
        start += tensor.length
    network.to(prepare_for(preparation.length))
    put_tensors(network, tensors)
    return network


def dump(preparation: Preprocessing, network: nn.Module) -> bytes:
    """The network's parameters as the flat vector."""
    tensors = shared_tensors(network)
    for tensor in preparation.layout:
        if tensor.name not in tensors or tensors[tensor.name].shape != tensor.shape:
            raise ProgramError(f"Training removed or reshaped `{tensor.name}`: keep the tensors of build_model.")
    flat = torch.cat([tensors[tensor.name].reshape(-1) for tensor in preparation.layout])
    return flat.cpu().numpy().astype("<f4", copy=False).tobytes()


def train(
    preparation: Preprocessing,
    base: bytes,
    features: Matrix,
    labels: Floats,
    weights: Floats | None = None,
    *,
    training_round: int,
    stream: str,
    progress: Callable[[str], None],
) -> tuple[bytes, float]:
    """Train for one training round's epochs; returns parameters and the mean loss of the last epoch.

    `weights` say how much each row counts. `stream` names who trains: the order of rows follows from it, the rows, the
    recipe's seed and the training round.
    Raises `LearnerError` when the loss or a parameter stops being a number.
    """
    recipe = preparation.recipe
    seed = f"{recipe.seed} {stream} {training_round} {_digest(features, labels)}"
    instance = instance_of(preparation) if isinstance(recipe.model, Program) else None
    with nullcontext() if instance is None else instance.training():
        network = load(preparation, base)
        # For what a program draws itself, as dropout does.
        torch.manual_seed(int.from_bytes(hashlib.sha256(seed.encode()).digest()[:8], "big", signed=True))
        batches = Batches(recipe, features, labels, weights, seed, next(network.parameters()).device, progress)
        with training_mode(network), adjusted_for_pooling(network) if recipe.pools_statistics else nullcontext():
            if (own := own_function(recipe, "train")) is not None:
                loss = _own_loop(own, recipe, network, batches, training_round)
            else:
                loss = _loop(recipe, network, batches, training_round)
        parameters = dump(preparation, network)
        finite_parameters(preparation, parameters, f"After training round {training_round} the model")
        if instance is not None:
            instance.set_aside_unsaved(lambda: _probe(preparation, parameters, features))
    return parameters, loss


def _probe(preparation: Preprocessing, parameters: bytes, features: Matrix) -> torch.Tensor:
    """The scores of a few rows; the same each time, even if the model draws from torch's generator."""
    network = load(preparation, parameters).eval()
    rows = features[: min(PROBE_ROWS_MAX, preparation.recipe.training.batch_rows or PROBE_ROWS_MAX)]
    inputs = torch.tensor(rows, device=next(network.parameters()).device)
    torch.manual_seed(0)
    with torch.no_grad():
        return scores_of(network, inputs, preparation.recipe).clone()


def _loop(recipe: Recipe, network: nn.Module, batches: Batches, training_round: int) -> float:
    """Train as the recipe says. Returns the mean loss of the last epoch."""
    optimiser, loss_of = _optimiser(recipe, network, training_round), _loss(recipe)
    total = math.nan
    for epoch in range(1, recipe.training.epochs + 1):
        total = 0.0
        for inputs, truth, counts in batches.epoch(epoch):
            loss = loss_of(network, inputs, truth, counts)
            loss.backward()  # type: ignore[no-untyped-call]
            optimiser.step()
            total += loss.item() * len(truth)
        _require_finite(total, f"epoch {epoch} of training round {training_round}")
    return total / batches.rows


def _own_loop(
    own: Callable[..., Any], recipe: Recipe, network: nn.Module, batches: Batches, training_round: int
) -> float:
    """Let the program's `train` do the training round. Returns the loss that it tells, else that of one batch."""
    config = config_of(recipe) | {
        "round": _scheduled_round(recipe, training_round),
        "device": str(next(network.parameters()).device),
        "learning_rate": _rate(recipe, training_round),
    }
    with explained("train"):
        told = own(network, batches, config)
    network.zero_grad()
    if told is None:
        told = _loss(recipe)(network.eval(), *next(batches.epoch(recipe.training.epochs)))
    if isinstance(told, torch.Tensor) and told.numel() == 1:
        told = told.item()
    if not isinstance(told, Real):
        raise ProgramError(f"train returned {type(told).__name__}: it must return the loss as one number, or nothing.")
    _require_finite(float(told), f"training round {training_round}")
    return float(told)


def _require_finite(loss: float, where: str) -> None:
    if not math.isfinite(loss):
        raise LearnerError(f"The loss is not a number in {where}: a lower learning rate is needed.")


def predictions(preparation: Preprocessing, parameters: bytes, features: Matrix) -> Predictions:
    """Per row, in order: the probability of label 1; or of each class; or the number as the label's column has it."""
    network = load(preparation, parameters).eval()
    recipe = preparation.recipe
    with torch.inference_mode():
        inputs = torch.from_numpy(features).to(next(network.parameters()).device)
        answers = scores_of(network, inputs, recipe).cpu().double()
        if isinstance(recipe.label, Numeric):
            standard = preparation.numeric[recipe.label.name]
            return as_written(recipe.label, answers.numpy() * standard.scale + standard.mean)
        found: Predictions = (torch.softmax(answers, 1) if recipe.classes else torch.sigmoid(answers)).numpy()
    return found


def scores_of(network: nn.Module, inputs: torch.Tensor, recipe: Recipe) -> torch.Tensor:
    """Like `answers_of`, for rows that are judged or predicted: a program's `predict` may compute them."""
    if (own := own_function(recipe, "predict")) is None:
        return answers_of(network, inputs, recipe)
    with explained("predict"):
        # Without the targets, so that figures hold for rows that have none.
        found = own(network, (inputs, None))
        scores = found[0] if isinstance(found, tuple) else found
    return _shaped("predict", scores, inputs.shape[0], recipe)


def answers_of(network: nn.Module, inputs: torch.Tensor, recipe: Recipe) -> torch.Tensor:
    """What the network gives for these rows: one logit or number each, or one logit for each class."""
    if not isinstance(recipe.model, Program):
        found: torch.Tensor = network(inputs)
        return found
    with explained("the model"):
        found = network(inputs)
    # Models of Hugging Face answer with an object that has the logits.
    return _shaped("The model", getattr(found, "logits", found), inputs.shape[0], recipe)


def _shaped(who: str, found: Any, rows: int, recipe: Recipe) -> torch.Tensor:
    shape = (rows, len(recipe.classes)) if recipe.classes else (rows,)
    if not isinstance(found, torch.Tensor) or found.numel() != math.prod(shape) or found.shape[:1] not in ((rows,), ()):
        given = tuple(found.shape) if isinstance(found, torch.Tensor) else type(found).__name__
        raise ProgramError(f"{who} gives {given} for {rows} rows, where a tensor of {shape} is needed.")
    return found.reshape(shape)


Loss = Callable[[nn.Module, torch.Tensor, torch.Tensor, torch.Tensor | None], torch.Tensor]


def _loss(recipe: Recipe) -> Loss:
    """The mean loss of a batch, from the network, its inputs, the labels, and how much each row counts."""
    if (own := own_function(recipe, "loss")) is not None:
        return lambda network, inputs, truth, _counts: _own_loss(own, network, inputs, truth)

    def mean(
        network: nn.Module, inputs: torch.Tensor, truth: torch.Tensor, counts: torch.Tensor | None
    ) -> torch.Tensor:
        answers = answers_of(network, inputs, recipe)
        if counts is None:
            return _compared(recipe, answers, truth, "mean")
        return (_compared(recipe, answers, truth, "none") * counts).mean()

    return mean


def _own_loss(own: Callable[..., Any], network: nn.Module, inputs: torch.Tensor, truth: torch.Tensor) -> torch.Tensor:
    with explained("loss"):
        found = own(network, (inputs, truth))
    if not isinstance(found, torch.Tensor) or found.numel() != 1 or not found.requires_grad:
        raise ProgramError("loss(model, batch) must return one number that follows from the model's parameters.")
    return found.reshape(())


def _compared(recipe: Recipe, answers: torch.Tensor, truth: torch.Tensor, reduction: str) -> torch.Tensor:
    if isinstance(recipe.label, Numeric):
        return nn.functional.mse_loss(answers, truth, reduction=reduction)
    if recipe.classes:
        return nn.functional.cross_entropy(answers, truth, reduction=reduction)
    positive = torch.tensor(recipe.training.positive_weight, device=answers.device)
    return nn.functional.binary_cross_entropy_with_logits(answers, truth, pos_weight=positive, reduction=reduction)


def _scheduled_round(recipe: Recipe, training_round: int) -> int:
    """The round's number, counted on from the jobs that this one continues."""
    return training_round + (0 if recipe.start is None else recipe.start.rounds)


def _rate(recipe: Recipe, training_round: int) -> float:
    training = recipe.training
    return training.learning_rate * training.learning_rate_decay ** _scheduled_round(recipe, training_round)


def _optimiser(recipe: Recipe, network: nn.Module, training_round: int) -> Optimiser:
    training, rate = recipe.training, _rate(recipe, training_round)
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
    """Of the rows: it keeps from the others which of them a step is of, whose sums would else give each row away."""
    # Read in place: the rows may take up much of the process's memory.
    found = hashlib.sha256(features.reshape(-1).data)
    found.update(labels.data)
    return found.hexdigest()
