"""Names the state that a script's `evaluate` can read, but that the model file does not store."""

import inspect
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final

from torch import nn
from torch.nn.parameter import is_lazy

from node.learning.program.snapshot import constants
from node.learning.script.strays import places

_REFERENCES_MAX: Final = 1_000


def unsaved_state(model: nn.Module, evaluate: object) -> dict[str, str]:
    """A digest of each tensor, and the value of each number, by name. Another process's shows what differs."""
    variables = {name: _attributes(value) for name, value in _references("evaluate", evaluate, set())}
    # Binarized networks keep their real weights in an attribute of each parameter.
    variables |= {f"{name}.{key}": one for name, value in model.named_parameters() for key, one in vars(value).items()}
    state: dict[str, str] = {}
    # These are any objects of the script, and the names only explain a warning.
    with suppress(Exception):
        state |= {name: digest.hex() for name, digest in constants(model, variables).items()}
    owners = {"": variables, **{name: vars(layer) for name, layer in model.named_modules() if name}}
    owners |= {name: value for name, value in variables.items() if isinstance(value, dict)}
    for prefix, attributes in (*owners.items(), ("", vars(model))):
        numbers = {name: value for name, value in attributes.items() if isinstance(value, int | float)}
        state |= {f"{prefix}.{name}".lstrip("."): repr(value) for name, value in numbers.items()}
    return {name: value for name, value in state.items() if not name.endswith(("num_batches_tracked", "training"))}


def untrained_modules(model: nn.Module, evaluate: object, local: Sequence[Any], kept: Sequence[nn.Module]) -> list[str]:
    """The modules in `evaluate` that only training fills: those in `local`, and copies such as a moving average."""
    shapes, restored = [value.shape for value in model.parameters()], places([model, *kept])
    names = []
    for name, value in _references("evaluate", evaluate, set()):
        if not isinstance(value, nn.Module) or any(map(is_lazy, value.parameters())) or places([value]) & restored:
            continue
        if [one.shape for one in value.parameters()] == shapes or any(value is one for one in local):
            names.append(name)
    return names


def _attributes(value: Any) -> Any:
    """The attributes of a helper object, such as a moving average that is no module. Otherwise the value itself."""
    is_code = callable(value) or inspect.ismodule(value)
    return value if is_code or hasattr(value, "shape") else getattr(value, "__dict__", None) or value


def _references(name: str, value: Any, seen: set[int]) -> Iterator[tuple[str, Any]]:
    """A value, and the variables that it uses if it is a function, also through the functions that it calls."""
    if id(value) in seen or len(seen) >= _REFERENCES_MAX:
        return
    if not isinstance(value, int | float):
        seen.add(id(value))
    yield name, value
    used: list[tuple[str, Any]] = []
    if isinstance(value, partial):
        used = [*(("an argument", one) for one in (*value.args, value.func)), *value.keywords.items()]
    elif inspect.isfunction(value):
        # A variable may have no value yet.
        with suppress(ValueError):
            found = inspect.getclosurevars(value)
            used = [*found.nonlocals.items(), *found.globals.items()]
    for each in used:
        yield from _references(*each, seen)
