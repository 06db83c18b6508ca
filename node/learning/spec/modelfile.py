"""The model file: safetensors, with the preparation inside, so that raw rows can be scored anywhere.

Responsible for the bytes of the file and for refusing any other. Nothing in it is ever unpickled.
"""

import hashlib
from collections.abc import Iterable, Mapping
from typing import Any, Final

import numpy as np
import safetensors.numpy

from node.base.documents import read_object
from node.base.ports import LearnerError
from node.learning.spec.preprocessing import PREPROCESSING_BYTES_MAX, Preprocessing, Shapes, Tensor, read_preprocessing
from node.learning.spec.recipe import PARAMETERS_MAX, Start

METADATA_KEY: Final = "lepton"
FROZEN_KEY: Final = "frozen"
HEADER_BYTES_MAX: Final = 2 * PREPROCESSING_BYTES_MAX
MODEL_FILE_BYTES_MAX: Final = 4 * PARAMETERS_MAX + HEADER_BYTES_MAX


Floats32 = np.ndarray[Any, np.dtype[np.float32]]


def write_model(preparation: bytes, parameters: bytes) -> bytes:
    """The file of a model: deterministic, as one metadata key leaves the library no order to choose.

    Raises `LearnerError` unless `parameters` are finite and as many as the preparation lays out.
    """
    plan = read_preprocessing(preparation)
    flat = finite_parameters(plan, parameters, "The model")
    tensors = {}
    start = 0
    for tensor in plan.layout:
        tensors[tensor.name] = flat[start : start + tensor.length].reshape(tensor.shape)
        start += tensor.length
    return safetensors.numpy.save(tensors, {METADATA_KEY: preparation.decode("ascii")})


def write_start(tensors: Mapping[str, Floats32], frozen: str | None) -> bytes:
    """The file of a program's first parameters, with the digest of those that are not trained."""
    return safetensors.numpy.save(dict(tensors), None if frozen is None else {FROZEN_KEY: frozen})


def start_of(file: bytes) -> Start:
    """How a new recipe names this file of first parameters. Raises `LearnerError` for another file."""
    begin, header = _read_header(file)
    frozen = header.get("__metadata__", {}).get(FROZEN_KEY)
    return Start(sha256=hashlib.sha256(file).hexdigest(), values=(len(file) - begin) // 4, frozen=frozen, version=2)


def require_start(file: bytes, start: Start) -> None:
    """Raises `LearnerError` if it is not the file of `start`."""
    if hashlib.sha256(file).hexdigest() != start.sha256:
        raise LearnerError("The file of the first parameters is not the one that the recipe names.")


def is_model(file: bytes) -> bool:
    """Whether a file with parameters is a whole model, with its preparation. Raises `LearnerError`."""
    return METADATA_KEY in _read_header(file)[1].get("__metadata__", {})


def open_start(file: bytes, start: Start) -> tuple[Shapes, bytes]:
    """(tensors, parameters) of a file of first parameters. Raises `LearnerError` if it is not the one of `start`."""
    require_start(file, start)
    begin, header = _read_header(file)
    header.pop("__metadata__", None)
    try:
        shapes = tuple(sorted((name, tuple(map(int, place["shape"]))) for name, place in header.items()))
    except (KeyError, TypeError, ValueError) as error:
        raise LearnerError("The file of the first parameters lists its tensors in another way.") from error
    if header != _places([Tensor(name, shape) for name, shape in shapes]):
        raise LearnerError("The first parameters are not float32 tensors one after the other, in the order of names.")
    parameters = file[begin:]
    if len(parameters) != 4 * start.values:
        raise LearnerError(f"There are {len(parameters) // 4} first parameters, where the recipe says {start.values}.")
    return shapes, parameters


def open_model(file: bytes) -> tuple[bytes, bytes]:
    """(preparation, parameters) of a model file. Raises `LearnerError` for any other file.

    Stricter than the safetensors format: every tensor must lie where `write_model` puts it, which leaves nothing
    to trust in the file's own offsets and makes the parameters one slice.
    """
    if len(file) > MODEL_FILE_BYTES_MAX:
        raise LearnerError(f"The model file has {len(file)} bytes; at most {MODEL_FILE_BYTES_MAX} are allowed.")
    start, header = _read_header(file)
    metadata = header.pop("__metadata__", None)
    if not isinstance(metadata, dict) or list(metadata) != [METADATA_KEY]:
        raise LearnerError("The model file carries no preparation; it was not written by this software.")
    preparation = str(metadata[METADATA_KEY]).encode("utf-8", "replace")
    plan = read_preprocessing(preparation)
    if header != _places(plan.layout):
        raise LearnerError("The model file does not hold the float32 tensors that its preparation lays out.")
    parameters = file[start:]
    finite_parameters(plan, parameters, "The model file")
    return preparation, parameters


def _read_header(file: bytes) -> tuple[int, dict[str, Any]]:
    """Where the tensors begin, and what stands before them. Raises `LearnerError`."""
    start = 8 + int.from_bytes(file[:8], "little")
    if not 8 < start <= min(len(file), HEADER_BYTES_MAX):
        raise LearnerError("The model file is not a safetensors file, or is damaged.")
    try:
        return start, read_object(file[8:start])
    except ValueError as error:
        raise LearnerError("The model file's header is not JSON, or is damaged.") from error


def _places(layout: Iterable[Tensor]) -> dict[str, dict[str, object]]:
    """The header's entries for these tensors: one after another, without gaps."""
    places: dict[str, dict[str, object]] = {}
    start = 0
    for tensor in layout:
        end = start + 4 * tensor.length
        places[tensor.name] = {"dtype": "F32", "shape": list(tensor.shape), "data_offsets": [start, end]}
        start = end
    return places


def finite_parameters(
    plan: Preprocessing, parameters: bytes, owner: str
) -> np.ndarray[tuple[int], np.dtype[np.float32]]:
    """The flat vector, read-only. Raises `LearnerError` if its length is wrong or a value is not finite."""
    if len(parameters) != 4 * plan.length:
        raise LearnerError(f"{owner} has {len(parameters)} bytes of parameters; its layout needs {4 * plan.length}.")
    flat = np.frombuffer(parameters, "<f4")
    if not np.isfinite(flat).all():
        raise LearnerError(f"{owner} holds parameters that are not finite numbers.")
    return flat
