"""Predictions of any structure: their encoding between processes, and their conversion to JSON, columns and arrays.

A prediction is a number, a string, an array, or a list or dict of those.
"""

import base64
import json
import math
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any, Final

import numpy as np

from node.base.atomic_files import atomic_write
from node.base.documents import read_json
from node.base.ml.ports import LearnerError

ARRAY_SUFFIXES: Final = (".npy", ".npz")
VECTOR_COLUMNS_MAX: Final = 4096
_ARRAY_KEY: Final = "$array"
_MISSING: Final = {"$missing": True}
"""Stands for an example without a prediction, because null stands for NaN."""
_NUMERIC_KINDS: Final = "biuf"


def encode(predictions: Sequence[Any]) -> bytes:
    """Encode predictions as JSON with binary arrays. Raises `LearnerError` for other objects."""

    def encode_array(array: np.ndarray[Any, Any]) -> Any:
        return {_ARRAY_KEY: [array.dtype.name, array.shape, base64.b64encode(array.tobytes()).decode()]}

    return json.dumps(_convert([_MISSING if one is None else one for one in predictions], encode_array)).encode()


def decode(content: bytes, validate: Callable[[list[Any]], list[Any]] = list) -> list[Any]:
    """The inverse of `encode`. The content is untrusted: `validate` gets the predictions that are not missing.

    Raises `LearnerError`.
    """

    def restore(value: Any) -> Any:
        if isinstance(value, dict) and _ARRAY_KEY in value:
            dtype, shape, data = value[_ARRAY_KEY]
            if np.dtype(str(dtype)).kind not in _NUMERIC_KINDS:
                raise ValueError("an array is not numeric")
            return np.frombuffer(base64.b64decode(data), str(dtype)).reshape(shape).copy()
        if isinstance(value, dict):
            return {key: restore(part) for key, part in value.items()}
        return [restore(part) for part in value] if isinstance(value, list) else value

    try:
        predictions = restore(read_json(content))
        if not isinstance(predictions, list) or not predictions:
            raise ValueError("expected a list of predictions")
    except (ValueError, TypeError, SyntaxError) as error:
        raise LearnerError(f"The program's process sent invalid predictions: {error!s:.200}.") from error
    is_missing = [isinstance(one, dict) and one.keys() == _MISSING.keys() for one in predictions]
    valid = iter(validate([one for one, missing in zip(predictions, is_missing, strict=True) if not missing]))
    return [None if missing else next(valid) for missing in is_missing]


def as_json(predictions: Sequence[Any]) -> str:
    """Return predictions as a JSON list, with arrays as nested lists, and null for NaN and infinities."""

    def nested(array: np.ndarray[Any, Any]) -> Any:
        is_finite = np.isfinite(array)
        return array.tolist() if is_finite.all() else np.where(is_finite, array.astype(object), np.array(None)).tolist()

    return json.dumps(_convert(list(predictions), nested))


def _convert(value: Any, convert_array: Any) -> Any:
    if isinstance(value, np.ndarray | np.generic):
        if value.ndim and value.dtype.kind in _NUMERIC_KINDS:
            return convert_array(value)
        value = value.tolist()
    if isinstance(value, dict):
        return {key: _convert(part, convert_array) for key, part in value.items()}
    if isinstance(value, list):
        return [_convert(part, convert_array) for part in value]
    if not isinstance(value, str | int | float | None):
        raise LearnerError(
            f"Predictions must consist of real tensors, numbers and strings, got {type(value).__name__}."
        )
    return None if isinstance(value, float) and not math.isfinite(value) else value


def flat_columns(name: str, predictions: Sequence[Any]) -> dict[str, list[Any]] | None:
    """One column per field and vector element. None if the predictions differ in shape, or have more dimensions."""
    rows = []
    for prediction in predictions:
        row = {}
        for key, value in _fields(name, prediction):
            if not isinstance(value, np.ndarray):
                row[key] = value
            elif value.size == 1:
                row[key] = value.item()
            elif value.ndim == 1 and value.size <= VECTOR_COLUMNS_MAX:
                row |= {f"{key}_{index}": cell for index, cell in enumerate(value.tolist())}
            else:
                return None
        rows.append(row)
    if any(row.keys() != rows[0].keys() for row in rows):
        return None
    columns = {key: [row[key] for row in rows] for key in rows[0]}
    # A column has one type.
    for key, cells in columns.items():
        if len({type(cell) for cell in cells} - {type(None)}) > 1:
            is_numeric = not any(isinstance(cell, str) for cell in cells)
            columns[key] = [cell if cell is None else float(cell) if is_numeric else str(cell) for cell in cells]
    return columns


def write_arrays(predictions: Sequence[Any], out: Path) -> None:
    """Write a .npy file with all predictions stacked, or a .npz file with an array per example and field.

    Raises `LearnerError`, `OSError`.
    """
    arrays: dict[str, Any] = {
        key: np.asarray(np.nan if value is None else value)
        for index, prediction in enumerate(predictions)
        for key, value in _fields(str(index), prediction)
    }
    is_stacked = out.suffix.lower() == ".npy"
    has_fields = any(isinstance(prediction, dict | list) for prediction in predictions)
    if is_stacked and (has_fields or len({array.shape for array in arrays.values()}) > 1):
        raise LearnerError("The predictions have several fields or shapes, so they need a .npz file instead of .npy.")
    with atomic_write(out) as file:
        if is_stacked:
            np.save(file, np.stack(list(arrays.values())), allow_pickle=False)
        else:
            np.savez_compressed(file, allow_pickle=False, **arrays)


def describe(prediction: Any) -> str:
    """A prediction in one line, with each array's type and shape in place of its values."""
    if isinstance(prediction, np.ndarray):
        return f"{prediction.dtype} array of shape {prediction.shape}"
    if isinstance(prediction, dict):
        return ", ".join(f"{key}: {describe(value)}" for key, value in prediction.items())
    return f"[{', '.join(map(describe, prediction))}]" if isinstance(prediction, list) else str(prediction)


def _fields(name: str, value: Any) -> Iterator[tuple[str, Any]]:
    """Yield the numbers, strings and arrays in a prediction. Their names become file names, so they have no slash."""
    if isinstance(value, dict | list):
        for key, part in value.items() if isinstance(value, dict) else enumerate(value):
            yield from _fields(f"{name}_{key}".replace("/", "_").replace("\\", "_"), part)
    else:
        yield name, value
