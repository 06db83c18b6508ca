"""Turns a recipe's hyperparameters into the default loop's optimizer step."""

from collections.abc import Callable
from typing import assert_never

from torch import nn

from node.learning.spec.recipe import Recipe
from node.learning.training.master_weights import MasterWeights
from node.learning.training.optimizers import Adam, Optimizer, Sgd
from node.learning.training.proximal import ProximalTerm
from node.learning.training.round_terms import scheduled_round


def learning_rate(recipe: Recipe, training_round: int) -> float:
    """Return this round's learning rate."""
    training = recipe.training
    return training.learning_rate * training.learning_rate_decay ** scheduled_round(recipe, training_round)


def stepper(recipe: Recipe, network: nn.Module, masters: MasterWeights, training_round: int) -> Callable[[], None]:
    """Return a function that applies and clears the gradients. Call this while the network holds the base model."""
    optimizer = _optimizer(recipe, network, masters, training_round)
    proximal = ProximalTerm(network, recipe.training.proximal_mu)
    trainable = [value for value in network.parameters() if value.requires_grad]

    def step() -> None:
        for value in trainable:
            if value.grad is not None and value.grad.is_sparse:
                value.grad = value.grad.to_dense()
        proximal.add_gradient()
        masters.step(optimizer)

    return step


def _optimizer(recipe: Recipe, network: nn.Module, masters: MasterWeights, training_round: int) -> Optimizer:
    training, rate = recipe.training, learning_rate(recipe, training_round)
    parameters = [
        (masters.of(value), training.weight_decay if _decays(recipe, name) else 0.0)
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


def _decays(recipe: Recipe, name: str) -> bool:
    # An RNN's parameters have names such as `weight_ih_l0` and `bias_ih_l0`.
    return "bias" not in name.rpartition(".")[2] if recipe.follows_pytorch else name.endswith("weight")
