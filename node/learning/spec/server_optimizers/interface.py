"""What a server optimizer implements, and its conversion from and to a job's terms."""

import json
import pkgutil
from abc import abstractmethod
from collections.abc import Mapping
from functools import cache
from importlib import import_module
from typing import Annotated, Any, Final

import numpy as np
from numpy.typing import NDArray
from pydantic import Field, ValidationError

from node.base.errors import describe_errors
from node.base.ml.ports import LearnerError
from node.learning.spec.fields import StrictModel
from node.ledger.contracts.training.aggregation import OptimizerTerm

Float64s = NDArray[np.float64]
Rate = Annotated[float, Field(gt=0, le=1e6)]
Decay = Annotated[float, Field(ge=0, lt=1)]
Tau = Annotated[float, Field(ge=1e-15, le=1e6)]

_PACKAGE: Final = __name__.rpartition(".")[0]


class ServerOptimizer(StrictModel):
    """An update rule. Its fields are its settings in `[aggregation]`, with their defaults."""

    server_learning_rate: Rate

    @property
    @abstractmethod
    def slots(self) -> int:
        """How many numbers it keeps for each value of the model. They start at zero."""

    @abstractmethod
    def step(self, change: Float64s, state: Float64s, number: int) -> Float64s:
        """What to add to a block of the model, given its average change. `number` counts the steps from 1.

        It updates `state`, of shape (slots, block), in place. All members must get the same bits, so it may use only
        the elementwise operations that IEEE 754 rounds exactly, which include `sqrt` but not `exp`, `log` or `pow`.
        """


@cache
def optimizers() -> Mapping[str, type[ServerOptimizer]]:
    """The optimizers in this package, by name."""
    names = (module.name for module in pkgutil.iter_modules(import_module(_PACKAGE).__path__))
    modules = {name: import_module(f"{_PACKAGE}.{name}") for name in names}
    return {name: module.Optimizer for name, module in modules.items() if hasattr(module, "Optimizer")}


def term_of(name: str, settings: Mapping[str, Any]) -> OptimizerTerm:
    """The ledger's term, with the defaults filled in. Raises `ValueError`."""
    return OptimizerTerm(name, json.dumps(_validated(name, settings).model_dump()))


def optimizer_of(term: OptimizerTerm) -> ServerOptimizer:
    """The optimizer of a proposal, which is untrusted. Raises `LearnerError`."""
    try:
        if term_of(term.name, term.values).settings != term.settings:
            raise ValueError("its settings are incomplete, or not in their canonical encoding")
    except ValueError as error:
        raise LearnerError(f"Invalid server optimizer: {ascii(str(error))[1:-1][:300]}.") from error
    return _validated(term.name, term.values)


def _validated(name: str, settings: Mapping[str, Any]) -> ServerOptimizer:
    if (kind := optimizers().get(name)) is None:
        raise ValueError(f"server_optimizer must be one of {', '.join(optimizers())}, not {name!r}")
    if unknown := sorted(settings.keys() - kind.model_fields.keys()):
        raise ValueError(
            f'server_optimizer = "{name}" has no `{unknown[0]}`; its settings are {", ".join(kind.model_fields)}'
        )
    try:
        return kind.model_validate(settings)
    except ValidationError as error:
        raise ValueError(describe_errors(error)) from error
