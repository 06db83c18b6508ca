"""Encodes what a program returns as JSON, including numpy's scalars and arrays and torch's tensors."""

import json
import sys
from typing import Any


def to_json(value: Any) -> bytes:
    """Raises `TypeError`, `ValueError` or `RecursionError` for a value that JSON cannot represent."""
    try:
        return json.dumps(value, allow_nan=False).encode()
    except TypeError:
        # The encoder's `default` hook is not enough: it is never called for the keys of a dict.
        return json.dumps(_to_builtin_types(value), allow_nan=False).encode()


def _to_builtin_types(value: Any) -> Any:
    if isinstance(value, dict):
        return {_to_builtin_types(key): _to_builtin_types(element) for key, element in value.items()}
    if isinstance(value, list | tuple):
        return [_to_builtin_types(element) for element in value]
    # A program that has not imported a library cannot return its types.
    numpy, torch = sys.modules.get("numpy"), sys.modules.get("torch")
    if torch is not None and isinstance(value, torch.Tensor):
        return value.tolist()
    if numpy is None or not isinstance(value, numpy.ndarray | numpy.generic):
        return value
    match value.dtype.kind:
        case "M" | "m":
            # `tolist` would give a bare count of nanoseconds.
            return value.astype(str).tolist()
        case "f":
            return value.astype(float).tolist()
        case "O" | "V":
            return _to_builtin_types(value.tolist())
        case _:
            return value.tolist()
