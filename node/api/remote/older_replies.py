"""Completes the replies of a server that is older than this client.

A key that a reply lacks gets the empty value of its type: null, false, or an empty string, list or dictionary. So the
empty value of a new key must be true of a server without that feature. Numbers, literals and documents have no empty
value, because a made-up one would be a wrong result. A new key of such a type must allow null, or be `NotRequired`.
"""

from functools import cache
from types import NoneType, UnionType
from typing import Any, Final, Union, get_args, get_origin, get_type_hints, is_typeddict

_TYPES_WITH_EMPTY_VALUE: Final = (bool, str, list, dict)


def completed(shape: Any, value: Any) -> Any:
    """The JSON value with the keys that it lacks, at any depth. A value of the wrong type is left for validation."""
    origin, arguments = get_origin(shape), get_args(shape)
    if is_typeddict(shape) and isinstance(value, dict):
        hints = _hints(shape)
        present = {key: completed(hints.get(key), item) for key, item in value.items()}
        return present | _empty_values(shape, shape.__required_keys__ - value.keys())
    if origin is list and isinstance(value, list):
        return [completed(arguments[0], item) for item in value]
    if origin is dict and isinstance(value, dict):
        return {key: completed(arguments[1], item) for key, item in value.items()}
    if _allows_null(shape) and len(arguments) == 2:
        return completed(arguments[0], value)
    return value


def _empty_values(shape: Any, keys: frozenset[str]) -> dict[str, Any]:
    values: dict[str, Any] = {}
    for key in sorted(keys):
        hint = _hints(shape)[key]
        if _allows_null(hint):
            values[key] = None
        elif (kind := get_origin(hint) or hint) in _TYPES_WITH_EMPTY_VALUE:
            values[key] = kind()
    return values


def _allows_null(hint: Any) -> bool:
    return get_origin(hint) in (Union, UnionType) and NoneType in get_args(hint)


@cache
def _hints(shape: Any) -> dict[str, Any]:
    return get_type_hints(shape)
