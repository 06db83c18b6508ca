"""Builds a program's `nn.Module`, and reads and writes the tensors that a job averages."""

import hashlib
from collections.abc import Collection, Iterator, Mapping
from typing import Final
from weakref import WeakKeyDictionary

import torch
from torch import nn
from torch.nn.modules.instancenorm import _InstanceNorm
from torch.nn.parameter import is_lazy

from node.learning.program.errors import ProgramError
from node.learning.program.loader import config_of, format_names, variables_of, wrap_program_errors
from node.learning.program.rebuilt_tensors import replace_unwritable
from node.learning.program.seeding import seed_everything
from node.learning.program.stored_tensors import (
    RUNNING_VARIANCE,
    buffer_name,
    decode_tensor,
    encode_buffer,
    plain_buffers,
    require_shapes,
)
from node.learning.spec.preprocessing import Preprocessing, width_of
from node.learning.spec.recipe import Recipe

_constant_buffers: Final[WeakKeyDictionary[nn.Module, set[str]]] = WeakKeyDictionary()
"""For each model, the buffers that cannot be averaged: empty, sparse or not finite ones, such as a mask with -inf."""


def build(recipe: Recipe) -> nn.Module:
    """Seed the generators with the recipe's seed and call `build_model`. Raises `ProgramError`."""
    function, config = variables_of(recipe)["build_model"], config_of(recipe)
    seed_everything(config["seed"])
    with wrap_program_errors("build_model"):
        module = function(config)
    if not isinstance(module, nn.Module):
        raise ProgramError(f"build_model must return a torch.nn.Module, got {type(module).__name__}.")
    if not any(value.requires_grad for value in module.parameters()):
        raise ProgramError("The model has no trainable parameters. Set requires_grad=True on at least one.")
    _initialize_lazy_layers(recipe, module)
    _constant_buffers[module] = {
        name
        for name, value in _buffers(module, frozen=False)
        if value.layout != torch.strided or not value.numel() or not value.isfinite().all()
    }
    return module


def _initialize_lazy_layers(recipe: Recipe, module: nn.Module) -> None:
    """Give lazy layers their shapes with a forward pass, which is possible if the recipe declares the inputs."""

    def lazy_names() -> list[str]:
        return [name for name, value in (*module.named_parameters(), *module.named_buffers()) if is_lazy(value)]

    if lazy_names() and not recipe.uses_load_data:
        with wrap_program_errors("the model"), torch.no_grad():
            module.eval()
            module(torch.zeros(2, width_of(recipe)))
        module.train()
    if names := lazy_names():
        raise ProgramError(
            f"The shape of {format_names(names)} is unknown, because the model is built before any data is read. "
            "Initialize lazy layers in build_model by calling the model once, such as model(torch.zeros(2, 3, 32, 32))."
        )


def averaged_tensors(module: nn.Module) -> Iterator[tuple[str, torch.Tensor]]:
    """Yield the tensors that are averaged: trainable parameters (tied ones once), then floating-point buffers."""
    yield from ((name, value) for name, value in module.named_parameters() if value.requires_grad)
    constant = _constant_buffers.get(module, ())
    yield from ((name, value) for name, value in _buffers(module, frozen=False) if name not in constant)


def instance_variances(module: nn.Module) -> list[str]:
    """Name the running variances of InstanceNorm layers. They hold no spread between examples, so none is pooled."""
    layers = (name for name, layer in module.named_modules() if isinstance(layer, _InstanceNorm))
    return [f"{name}.{RUNNING_VARIANCE}".lstrip(".") for name in layers]


def shared_tensors(module: nn.Module, plain: Collection[str] = ()) -> Mapping[str, torch.Tensor]:
    """Return the averaged tensors as stored in a model file, with buffers encoded per `node.base.ml.normalization`.

    A variance that is listed in `plain` is encoded, and therefore averaged, like any other buffer.
    """
    tensors = {}
    for name, value in averaged_tensors(module):
        if isinstance(value, nn.Parameter):
            tensors[name] = value.detach().float()
        else:
            stored = buffer_name(name, plain)
            tensors[stored] = encode_buffer(stored, value.detach().float(), torch)
    return tensors


def _buffers(module: nn.Module, *, frozen: bool) -> Iterator[tuple[str, torch.Tensor]]:
    """Yield the persistent floating-point buffers of either the frozen layers or all the others."""
    persistent = module.state_dict().keys()
    for prefix, layer in module.named_modules():
        if is_frozen(layer) == frozen:
            for name, value in layer.named_buffers(prefix, recurse=False):
                if value.is_floating_point() and name in persistent:
                    yield name, value


def is_frozen(layer: nn.Module) -> bool:
    """Whether the layer has parameters of its own, and none of them is trainable."""
    parameters = list(layer.parameters(recurse=False))
    return bool(parameters) and not any(value.requires_grad for value in parameters)


def load_tensors(module: nn.Module, tensors: Mapping[str, torch.Tensor]) -> None:
    """Load tensors into the module. This is the inverse of `shared_tensors`."""
    replace_unwritable(module)
    own = dict(module.named_parameters()) | dict(module.named_buffers(remove_duplicate=False))
    with torch.no_grad():
        for stored in tensors.items():
            name, value = decode_tensor(*stored, torch)
            own[name].copy_(value)


def bytes_of(value: torch.Tensor) -> memoryview:
    """A dense tensor's bytes; not a copy if it is contiguous and on the CPU."""
    flat = value.detach().cpu().contiguous().reshape(-1)
    return flat.as_strided(flat.shape, (1,)).view(torch.uint8).numpy().data


def frozen_digests(module: nn.Module) -> tuple[str | None, str | None]:
    """Return SHA-256 digests of (the frozen layers, the frozen layers and integer buffers), each None if empty.

    New jobs record the second. Jobs that began with `Start` version 1 record the first, even when continued.
    """
    digest = hashlib.sha256()
    frozen = [(name, value) for name, value in module.named_parameters() if not value.requires_grad]
    for name, value in (*frozen, *_buffers(module, frozen=True)):
        digest.update(name.encode())
        digest.update(bytes_of(value))
    layers_digest = digest.hexdigest() if frozen else None
    integers = _integer_buffers(module)
    for name, value in integers:
        digest.update(name.encode())
        digest.update(bytes_of(value))
    return layers_digest, digest.hexdigest() if integers else layers_digest


def _integer_buffers(module: nn.Module) -> list[tuple[str, torch.Tensor]]:
    """Return the integer buffers. Floating-point constants are excluded because they round differently by machine."""
    return [
        (name, value)
        for name, value in module.named_buffers()
        if not (value.is_floating_point() or value.is_complex() or name.endswith("num_batches_tracked"))
        and value.layout == torch.strided
    ]


def require_layout(preprocessing: Preprocessing, module: nn.Module) -> None:
    """Raise `ProgramError` if the module's frozen tensors or layout differ from those of the job's proposer."""
    start = preprocessing.recipe.start
    if start is not None and start.frozen not in frozen_digests(module):
        frozen = [name for name, value in module.named_parameters() if not value.requires_grad]
        names = [*(name for name, _ in _integer_buffers(module)), *frozen]
        raise ProgramError(
            f"The frozen tensors differ from those of the member that proposed the job (check {format_names(names)}). "
            "If they are initialized randomly, or computed as in PiSSA, load them from one of the job's files instead: "
            "the same code can give different values on other machines and in other library versions."
        )
    tensors = shared_tensors(module, plain_buffers(preprocessing))
    require_shapes(preprocessing, {name: value.shape for name, value in tensors.items()})
