"""Strict JSON parsing for untrusted input. Whatever it accepts can be serialized again."""

import json
import math
from typing import Any

from pydantic_core import from_json


def read_json(data: bytes) -> Any:
    """Parse JSON. Raises `ValueError` and nothing else."""
    text = data.decode(json.detect_encoding(data))
    # Python's own parser accepts values that would fail later: NaN, infinities, lone surrogates, and values nested so
    # deeply that other functions exceed the recursion limit. This call refuses them.
    from_json(text, allow_inf_nan=False)
    return json.loads(text, object_pairs_hook=_reject_duplicates, parse_float=_finite)


def read_object(data: bytes) -> dict[str, Any]:
    """Parse a JSON object. Raises `ValueError`, also for values that are not objects."""
    value = read_json(data)
    if not isinstance(value, dict):
        raise ValueError("expected a JSON object")
    return value


def _reject_duplicates(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    """Reject duplicate keys: Python would use the last value, while a person may read the first."""
    content = dict(pairs)
    if len(content) < len(pairs):
        raise ValueError("duplicate key in a JSON object")
    return content


def _finite(digits: str) -> float:
    number = float(digits)
    if not math.isfinite(number):
        raise ValueError(f"the number {digits[:20]} is too large")
    return number
