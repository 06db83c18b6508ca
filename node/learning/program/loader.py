"""Runs the functions of a program: a PyTorch model that a member of the network wrote, as a job carries it.

Responsible for calling them and for checking what they give back. This module runs a stranger's code: the process that
imports it for a program must be confined (see `programs/sandbox`).
"""

import hashlib
import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from functools import lru_cache
from pathlib import Path
from typing import Any, Final

import numpy as np
import torch
from torch import nn
from torch.utils.data import Dataset, IterableDataset

from node.base.normalization import BUFFER_SUFFIX, STATISTICS_SCALE, VARIANCE_SUFFIX
from node.base.ports import LearnerError
from node.learning.program.catalog import source_to_run
from node.learning.spec.preprocessing import Preprocessing, width_of
from node.learning.spec.recipe import FILES_VARIABLE, Program, Recipe
from node.programs.source import run_source, why_it_failed

_VARIANCE: Final = "running_var"
_LEAST: Final = 1e-30
_NAMES_SHOWN_MAX: Final = 3


class ProgramError(LearnerError):
    """A program's function is missing, raised an error or gave something that cannot be used."""


def variables_of(recipe: Recipe) -> dict[str, Any]:
    """The global variables of the recipe's program. Raises `ProgramError`."""
    assert isinstance(recipe.model, Program)
    return _run(source_to_run(recipe.model))


def own_function(recipe: Recipe, name: str) -> Callable[..., Any] | None:
    """The function of this name in the recipe's program; None if there is none. Raises `ProgramError`."""
    function = variables_of(recipe).get(name) if isinstance(recipe.model, Program) else None
    return function if callable(function) else None


@lru_cache(maxsize=1)
def _run(source: str) -> dict[str, Any]:
    """Runs the source, once: a second run would make other classes than those that the model has."""
    if FILES_VARIABLE not in os.environ:
        raise ProgramError("This process was not made for other people's programs, and runs none.")
    with explained("the file"):
        variables = vars(run_source(source))
    if not callable(variables.get("build_model")):
        raise ProgramError("The program has no function build_model(config): it must return a torch.nn.Module.")
    return variables


def unload_program() -> None:
    """Make the next use of a program run its source again."""
    _run.cache_clear()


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


def listed(names: Sequence[str]) -> str:
    """The first few of these tensors' names, for an error message."""
    shown = ", ".join(f"`{name}`" for name in names[:_NAMES_SHOWN_MAX]) or "none"
    return shown + (f" and {len(names) - _NAMES_SHOWN_MAX} more" if len(names) > _NAMES_SHOWN_MAX else "")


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
    function, config = variables_of(recipe)["build_model"], config_of(recipe)
    torch.manual_seed(config["seed"])
    with explained("build_model"):
        module = function(config)
    if not isinstance(module, nn.Module):
        raise ProgramError(f"build_model returned {type(module).__name__}, where a torch.nn.Module is needed.")
    if not any(value.requires_grad for value in module.parameters()):
        raise ProgramError("The model has no parameter that is trained: set requires_grad for some.")
    return module


def averaged_tensors(module: nn.Module) -> Iterator[tuple[str, torch.Tensor]]:
    """What the members average, by name: trainable parameters, tied ones once; then floating-point buffers."""
    yield from ((name, value) for name, value in module.named_parameters() if value.requires_grad)
    yield from _buffers(module, frozen=False)


def shared_tensors(module: nn.Module) -> Mapping[str, torch.Tensor]:
    """The averaged tensors as a model file has them; see `base/normalization`."""
    found = {}
    for name, value in averaged_tensors(module):
        if isinstance(value, nn.Parameter):
            found[name] = value.detach().float()
        elif name.endswith(_VARIANCE):
            found[name + VARIANCE_SUFFIX] = value.detach().float().clamp_min(_LEAST).log() / STATISTICS_SCALE
        else:
            found[name + BUFFER_SUFFIX] = value.detach().float() / STATISTICS_SCALE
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


@contextmanager
def training_mode(module: nn.Module) -> Iterator[None]:
    """Let the module train. Frozen layers keep their running statistics, even if a program calls `model.train()`.

    Freezing and unfreezing are undone afterwards: `build_model` decides which parameters are saved.
    """
    module.train()
    trainable = [(value, value.requires_grad) for value in module.parameters()]
    frozen = [part for part in module.modules() if _is_frozen(part)]
    for part in frozen:
        part.eval()
    with ExitStack() as hooks:
        for part in frozen:
            if getattr(part, "track_running_stats", False) and not isinstance(part, torch.jit.ScriptModule):
                hooks.enter_context(part.register_forward_pre_hook(_keep_statistics))
        yield
    for value, flag in trainable:
        value.requires_grad_(flag)


def _keep_statistics(part: nn.Module, _inputs: Any) -> None:
    part.training = False


def put_tensors(module: nn.Module, tensors: Mapping[str, torch.Tensor]) -> None:
    """Give the module the values that `shared_tensors` would give of it."""
    parameters, buffers = dict(module.named_parameters()), dict(module.named_buffers(remove_duplicate=False))
    with torch.no_grad():
        for name, value in tensors.items():
            if name.endswith(VARIANCE_SUFFIX):
                buffers[name.removesuffix(VARIANCE_SUFFIX)].copy_((value * STATISTICS_SCALE).exp())
            elif name.endswith(BUFFER_SUFFIX):
                buffers[name.removesuffix(BUFFER_SUFFIX)].copy_(value * STATISTICS_SCALE)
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


def bytes_of(value: torch.Tensor) -> memoryview:
    """A dense tensor's bytes; not a copy if it is contiguous and on the CPU."""
    flat = value.detach().cpu().contiguous().reshape(-1)
    return flat.as_strided(flat.shape, (1,)).view(torch.uint8).numpy().data


def frozen_digests(module: nn.Module) -> tuple[str | None, str | None]:
    """SHA-256 digests of the frozen layers, and of those together with the integer buffers; None of nothing.

    A new job names the second. One that began with version 1 of `Start` names the first, also when it is continued.
    """
    digest = hashlib.sha256()
    frozen = [(name, value) for name, value in module.named_parameters() if not value.requires_grad]
    for name, value in (*frozen, *_buffers(module, frozen=True)):
        digest.update(name.encode())
        digest.update(bytes_of(value))
    of_layers = digest.hexdigest() if frozen else None
    integers = _integer_buffers(module)
    for name, value in integers:
        digest.update(name.encode())
        digest.update(bytes_of(value))
    return of_layers, digest.hexdigest() if integers else of_layers


def _integer_buffers(module: nn.Module) -> list[tuple[str, torch.Tensor]]:
    """Computed floating-point constants are left out, because their last bits differ between machines."""
    return [
        (name, value)
        for name, value in module.named_buffers()
        if not (value.is_floating_point() or value.is_complex() or name.endswith("num_batches_tracked"))
        and value.layout == torch.strided
    ]


def require_layout(preparation: Preprocessing, module: nn.Module) -> None:
    """Raises `ProgramError` where the program builds another model here than the proposer's did."""
    start = preparation.recipe.start
    if start is not None and start.frozen not in frozen_digests(module):
        frozen = [name for name, value in module.named_parameters() if not value.requires_grad]
        names = [*(name for name, _ in _integer_buffers(module)), *frozen]
        raise ProgramError(
            f"The tensors that are not trained differ from the proposer's (among {listed(names)}): take them from a "
            "file that the job names. A library's random numbers change between versions."
        )
    here = sorted((name, tuple(value.shape)) for name, value in shared_tensors(module).items())
    if here != [(tensor.name, tensor.shape) for tensor in preparation.layout]:
        raise ProgramError(
            "The program builds a model with other parameters here than at the proposer: compare the versions of torch "
            "and of what the program imports."
        )
