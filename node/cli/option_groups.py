"""Lets commands share options, which are declared once as the fields of a dataclass."""

import functools
from collections.abc import Callable, Iterator, Mapping
from dataclasses import is_dataclass
from inspect import Parameter, Signature, signature
from typing import Any


def expand_options(command: Callable[..., None]) -> Callable[..., None]:
    """Show Typer each parameter that is a dataclass as that class's fields, in place. Dataclasses may be nested.

    Raises `ValueError` if two options have the same name.
    """
    parameters = list(_flattened(command))

    @functools.wraps(command)
    def expanded(**values: Any) -> None:
        _call(command, values)

    # Typer reads both the signature and the annotations.
    expanded.__signature__ = Signature(parameters)  # type: ignore[attr-defined]
    expanded.__annotations__ = {parameter.name: parameter.annotation for parameter in parameters}
    return expanded


def _flattened(function: Callable[..., object]) -> Iterator[Parameter]:
    for parameter in signature(function).parameters.values():
        if _is_group(parameter):
            yield from _flattened(parameter.annotation)
        else:
            yield parameter.replace(kind=Parameter.KEYWORD_ONLY)


def _call[T](function: Callable[..., T], values: Mapping[str, Any]) -> T:
    arguments = {}
    for name, parameter in signature(function).parameters.items():
        if _is_group(parameter):
            arguments[name] = _call(parameter.annotation, values)
        else:
            arguments[name] = values[name]
    return function(**arguments)


def _is_group(parameter: Parameter) -> bool:
    return is_dataclass(parameter.annotation)
