"""Runs the functions of a program: a PyTorch model that a member of the network wrote, as a job carries it.

Responsible for calling them and for checking what they give back. This module runs a stranger's code: the process that
imports it for a program must be confined (see `programs/confinement`).
"""

import hashlib
import os
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from functools import lru_cache
from pathlib import Path
from typing import Any, Final

import numpy as np
import torch
from torch import nn
from torch.utils.data import Dataset, IterableDataset

from node.base.ports import LearnerError
from node.edge.learning.preparation import Preparation, width_of
from node.edge.learning.recipe import FILES_VARIABLE, Program, Recipe
from node.edge.learning.shipped import source_to_run
from node.programs.source import run_source, why_it_failed

FUNCTIONS: Final = ("build_model", "load_data", "loss", "predict", "train")
"""What Lepton calls; a program may define other names for itself."""
SHARE: Final = 1024.0
"""Averages of normalisation are divided by this where they travel."""
_PART: Final = " / 1024"
_LOGARITHM: Final = ", logarithm / 1024"
_VARIANCE: Final = "running_var"
_LEAST: Final = 1e-30


class ProgramError(LearnerError):
    """A program's function is missing, raised an error or gave something that cannot be used."""


def functions_of(program: Program) -> Mapping[str, Callable[..., Any]]:
    """The program's own functions of those that Lepton calls. Raises `ProgramError`."""
    return _functions_in(source_to_run(program))


def own_function(recipe: Recipe, name: str) -> Callable[..., Any] | None:
    """The function of this name in the recipe's program; None if there is none. Raises `ProgramError`."""
    return functions_of(recipe.model).get(name) if isinstance(recipe.model, Program) else None


@lru_cache(maxsize=1)
def _functions_in(source: str) -> Mapping[str, Callable[..., Any]]:
    """Runs the source, once: a second run would make other classes than those that the model has."""
    if FILES_VARIABLE not in os.environ:
        raise ProgramError("This process was not made for other people's programs, and runs none.")
    with explained("the file"):
        module = run_source(source)
    found = {name: getattr(module, name) for name in FUNCTIONS if callable(getattr(module, name, None))}
    if "build_model" not in found:
        raise ProgramError("The program has no function build_model(config): it must return a torch.nn.Module.")
    return found


@contextmanager
def explained(function: str) -> Iterator[None]:
    """Turns whatever a program's function raises into a `ProgramError` that names the function, the line and why."""
    try:
        yield
    except LearnerError:
        raise
    except Exception as error:
        # A stranger's code may raise anything, and its author needs to hear what and where.
        raise ProgramError(why_it_failed(function, error)) from error


def config_of(recipe: Recipe) -> dict[str, Any]:
    """What the functions are told: the job's own `config`, and what Lepton knows."""
    assert isinstance(recipe.model, Program)
    files = {name: Path(os.environ[FILES_VARIABLE], name) for name in recipe.model.files}
    return {
        **recipe.model.config,
        # Features per row.
        "inputs": None if recipe.reads_itself else width_of(recipe),
        "outputs": max(1, len(recipe.classes)),
        "classes": list(recipe.classes),
        "seed": recipe.seed,
        "files": {name: str(path) for name, path in files.items()},
    }


def build(recipe: Recipe) -> nn.Module:
    """The module that `build_model` gives, with the first parameters that the seed leads to here."""
    assert isinstance(recipe.model, Program)
    function, config = functions_of(recipe.model)["build_model"], config_of(recipe)
    torch.manual_seed(config["seed"])
    with explained("build_model"):
        module = function(config)
    if not isinstance(module, nn.Module):
        raise ProgramError(f"build_model returned {type(module).__name__}, where a torch.nn.Module is needed.")
    if not any(value.requires_grad for value in module.parameters()):
        raise ProgramError("The model has no parameter that is trained: set requires_grad for some.")
    return module


def shared_tensors(module: nn.Module) -> Mapping[str, torch.Tensor]:
    """What the members average, by name: what is trained, tied parameters once; then the averages of normalisation.

    The latter move far more than weights do, and all values of an update have one scale. So they travel as a
    thousandth, and variances, which may be tiny, by their logarithm.
    """
    found = {name: value.detach().float() for name, value in module.named_parameters() if value.requires_grad}
    for name, value in _buffers(module, frozen=False):
        if name.endswith(_VARIANCE):
            found[name + _LOGARITHM] = value.clamp_min(_LEAST).log() / SHARE
        else:
            found[name + _PART] = value / SHARE
    return found


def _buffers(module: nn.Module, *, frozen: bool) -> Iterator[tuple[str, torch.Tensor]]:
    """The averages of normalisation, by name: those of parts that are trained, or of `frozen` ones."""
    lasting = module.state_dict().keys()
    for prefix, part in module.named_modules():
        if _is_frozen(part) == frozen:
            for name, value in part.named_buffers(prefix, recurse=False):
                if value.is_floating_point() and name in lasting:
                    yield name, value


def _is_frozen(part: nn.Module) -> bool:
    own = list(part.parameters(recurse=False))
    return bool(own) and not any(value.requires_grad for value in own)


def begin_training(module: nn.Module) -> None:
    """Let the module train; parts that are frozen keep their averages, too."""
    module.train()
    for part in module.modules():
        if _is_frozen(part):
            part.eval()


def put_tensors(module: nn.Module, tensors: Mapping[str, torch.Tensor]) -> None:
    """Give the module the values that `shared_tensors` would give of it."""
    parameters, buffers = dict(module.named_parameters()), dict(module.named_buffers())
    with torch.no_grad():
        for name, value in tensors.items():
            if name.endswith(_LOGARITHM):
                buffers[name.removesuffix(_LOGARITHM)].copy_((value * SHARE).exp())
            elif name.endswith(_PART):
                buffers[name.removesuffix(_PART)].copy_(value * SHARE)
            else:
                parameters[name].copy_(value)


def read_examples(recipe: Recipe, data: Path) -> tuple[np.ndarray[Any, Any], Any]:
    """(inputs, targets) as `load_data` gives them: two arrays with an entry for each example."""
    function = own_function(recipe, "load_data")
    if function is None:
        raise ProgramError("The recipe has no columns, and the program no function load_data(path, config).")
    with explained("load_data"):
        found = function(str(data), config_of(recipe))
        inputs, targets = _stacked(found) if isinstance(found, Dataset) else (_to_array(part) for part in found)
    if len(inputs) != len(targets):
        raise ProgramError(f"load_data returned {len(inputs)} inputs and {len(targets)} targets.")
    if not len(inputs):
        raise ProgramError("load_data found no examples in the data.")
    if targets.ndim != 1 or not np.isfinite(targets.astype(np.float64)).all():
        raise ProgramError("load_data must return one finite number for each target: a class's place, or a value.")
    return inputs, targets.astype(np.float64)


def _stacked(dataset: Any) -> tuple[np.ndarray[Any, Any], np.ndarray[Any, Any]]:
    """The inputs and targets of a `Dataset` of such pairs."""
    examples = dataset if isinstance(dataset, IterableDataset) else (dataset[at] for at in range(len(dataset)))
    pairs = [(_to_array(one), float(target)) for one, target in examples]
    return np.array([one for one, _ in pairs]), np.array([target for _, target in pairs])


def _to_array(part: Any) -> np.ndarray[Any, Any]:
    return part.numpy() if isinstance(part, torch.Tensor) else np.asarray(part)


def frozen_digest(module: nn.Module) -> str | None:
    """The SHA-256 of the parameters that are not trained; None if all are."""
    found = hashlib.sha256()
    frozen = [(name, value) for name, value in module.named_parameters() if not value.requires_grad]
    for name, value in (*frozen, *_buffers(module, frozen=True)):
        found.update(name.encode())
        found.update(value.detach().cpu().contiguous().reshape(-1).view(torch.uint8).numpy().data)
    return found.hexdigest() if frozen else None


def require_layout(preparation: Preparation, module: nn.Module) -> None:
    """Raises `ProgramError` where the program builds another model here than the proposer's did."""
    start = preparation.recipe.start
    if start is not None and start.frozen != frozen_digest(module):
        raise ProgramError(
            "The parameters that are not trained differ from the proposer's: take them from a file that the job names. "
            "A library's random numbers change between versions."
        )
    here = sorted((name, tuple(value.shape)) for name, value in shared_tensors(module).items())
    if here != [(tensor.name, tensor.shape) for tensor in preparation.layout]:
        raise ProgramError(
            "The program builds a model with other parameters here than at the proposer: compare the versions of torch "
            "and of what the program imports."
        )
