"""Reads and writes model files and start files.

A model file is a safetensors file with the preprocessing in its metadata, so it can score raw rows on any machine. A
tree model has one tensor of bytes: the encoded forest. A start file holds a program's initial parameters. Neither
format uses pickle.
"""

import hashlib
import json
import re
from collections.abc import Iterable, Mapping
from functools import lru_cache
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, cast

from node.base.buffers.views import Buffer, blocks_of
from node.base.documents import read_object
from node.base.extras import optional_imports
from node.base.ml.normalization import BUFFER_SUFFIX, VARIANCE_SUFFIX, Span
from node.base.ml.ports import LearnerError
from node.base.types import Digest
from node.learning.spec.families import Family
from node.learning.spec.fields import DIMENSIONS_MAX, Shapes
from node.learning.spec.forest import Forest
from node.learning.spec.preprocessing import (
    PREPROCESSING_BYTES_MAX,
    Preprocessing,
    Standardization,
    Tensor,
    pooled_layers,
    read_preprocessing,
    write_preprocessing,
)
from node.learning.spec.settings import PARAMETERS_MAX, PLAIN_PYTORCH_VERSION, Start, StartVersion

if TYPE_CHECKING:
    from node.base.buffers.storage import Readable

with optional_imports("numpy"):
    import numpy as np

    from node.learning.spec.forest_codec import forest_of

with optional_imports("safetensors"):
    import safetensors.numpy

METADATA_KEY: Final = "lepton"
OPTIMIZER_KEY: Final = "optimizer_state"
SCALES_KEY: Final = "update_scales"
"""Only in the stored models of jobs with `rotates` but without `measures`. It is ignored."""
SCORES_KEY: Final = "validation_scores"
FROZEN_KEY: Final = "frozen"
FOREST_TENSOR: Final = "forest"
HEADER_BYTES_MAX: Final = 2 * PREPROCESSING_BYTES_MAX
MODEL_FILE_BYTES_MAX: Final = 4 * PARAMETERS_MAX + HEADER_BYTES_MAX
CACHED_BYTES_MAX: Final = 2 << 20
"""The last model file of up to this size is not validated again, because each step of a prediction opens it."""


Floats32 = np.ndarray[Any, np.dtype[np.float32]]


def write_model(preprocessing_json: bytes, parameters: Buffer) -> bytes:
    """Serialize a model. Raises `LearnerError` like `model_header`."""
    return model_header(preprocessing_json, parameters) + parameters


def model_header(
    preprocessing_json: bytes,
    parameters: Buffer | None,
    optimizer: Digest | None = None,
    scores: Digest | None = None,
) -> bytes:
    """Return what precedes the parameters in a model file, exactly as safetensors writes it.

    The library would copy the model twice, and block all other threads meanwhile. `optimizer` is the SHA-256 of the
    server optimizer's state, which is a separate file. `scores` is that of the pooled validation scores, which are too.

    Raises `LearnerError` unless `parameters` are finite and match the preprocessing's layout, or for trees, its recipe.
    They are None for a network whose parameters the caller checks.
    """
    preprocessing = read_preprocessing(preprocessing_json)
    if parameters is None:
        entries = _header_entries(preprocessing.layout)
    elif not preprocessing.recipe.family.has_tensors:
        forest_of(preprocessing, parameters)
        entries = _forest_entries(len(parameters))
    else:
        finite_parameters(preprocessing, parameters, "The model")
        entries = _header_entries(preprocessing.layout)
    optional = {OPTIMIZER_KEY: optimizer, SCORES_KEY: scores}
    named = {key: value.hex() for key, value in optional.items() if value}
    header = {"__metadata__": {METADATA_KEY: preprocessing_json.decode("ascii"), **named}, **entries}
    text = json.dumps(header, ensure_ascii=False, separators=(",", ":")).encode()
    text += b" " * (-len(text) % 8)
    return len(text).to_bytes(8, "little") + text


def write_fine_tuned(base: Buffer, parameters: Buffer, numeric: Mapping[str, Standardization] | None = None) -> bytes:
    """Serialize a locally fine-tuned model. It names the file `base`, and claims no differential privacy.

    `numeric` replaces the scaling of the numeric columns.
    """
    preprocessing = read_preprocessing(open_model(base)[0])
    changes = {
        "recipe": preprocessing.recipe.model_copy(update={"privacy": None}),
        "numeric": dict(numeric or preprocessing.numeric),
        "epsilon_excludes_starting_model": False,
        "fine_tuned_from": hashlib.sha256(base).hexdigest(),
    }
    return write_model(write_preprocessing(preprocessing.model_copy(update=changes)), parameters)


@lru_cache(maxsize=4)
def buffer_spans(preprocessing_json: bytes) -> tuple[Span, ...]:
    """Return the positions of the model's buffers in the flat vector. Raises `LearnerError`."""
    spans, start = [], 0
    for tensor in read_preprocessing(preprocessing_json).layout:
        if tensor.name.endswith((BUFFER_SUFFIX, VARIANCE_SUFFIX)):
            spans.append(Span(start, start + tensor.length))
        start += tensor.length
    return tuple(spans)


@lru_cache(maxsize=4)
def fine_spans(preprocessing_json: bytes) -> tuple[Span, ...]:
    """Return the positions of the buffers that are averaged as precisely as parameters. Raises `LearnerError`."""
    if not read_preprocessing(preprocessing_json).recipe.follows_pytorch:
        return ()
    pooled = {offset for layer in pooled_layers(preprocessing_json) for offset in (layer.mean, layer.variance)}
    return tuple(span for span in buffer_spans(preprocessing_json) if span.start not in pooled)


def write_start(tensors: Mapping[str, Floats32], frozen: str | None) -> bytes:
    """Serialize a program's initial parameters, with the digest of its frozen tensors."""
    # safetensors writes an array's memory as it is, which scrambles a transposed or channels-last tensor.
    contiguous = {name: np.asarray(value, order="C") for name, value in tensors.items()}
    return safetensors.numpy.save(contiguous, None if frozen is None else {FROZEN_KEY: frozen})


def start_of(file: Buffer, version: StartVersion = PLAIN_PYTORCH_VERSION) -> Start:
    """Return the `Start` by which a new recipe refers to this start file. Raises `LearnerError` if it is invalid."""
    data_offset, header = _read_header(file)
    frozen = header.get("__metadata__", {}).get(FROZEN_KEY)
    return Start(
        sha256=hashlib.sha256(file).hexdigest(), values=(len(file) - data_offset) // 4, frozen=frozen, version=version
    )


def require_start(file: Buffer, start: Start) -> None:
    """Raise `LearnerError` unless the file has the digest in `start`."""
    if hashlib.sha256(file).hexdigest() != start.sha256:
        raise LearnerError(f"The start file does not match the recipe, which expects SHA-256 {start.sha256}.")


def is_model(file: Buffer) -> bool:
    """Whether this is a model file rather than a start file. Raises `LearnerError` if the header is invalid."""
    return METADATA_KEY in _read_header(file)[1].get("__metadata__", {})


def optimizer_digest(file: Buffer) -> Digest | None:
    """The SHA-256 of the server optimizer's state that a model file names, if any. Raises `LearnerError`."""
    return _named_digest(file, OPTIMIZER_KEY)


def scores_digest(file: Buffer) -> Digest | None:
    """The SHA-256 of the pooled validation scores that a model file names, if any. Raises `LearnerError`."""
    return _named_digest(file, SCORES_KEY)


def _named_digest(file: Buffer, key: str) -> Digest | None:
    named = _read_header(file)[1].get("__metadata__", {}).get(key)
    if named is not None and not (isinstance(named, str) and re.fullmatch("[0-9a-f]{64}", named)):
        raise LearnerError(f"The model file is corrupt: its `{key}` is not a SHA-256 digest.")
    return None if named is None else Digest(bytes.fromhex(named))


def open_start[File: Buffer](file: File, start: Start) -> tuple[Shapes, File]:
    """Return a start file's tensor shapes and parameters. Raises `LearnerError` unless it matches `start`."""
    require_start(file, start)
    data_offset, header = _read_header(file)
    header.pop("__metadata__", None)
    try:
        shapes = tuple(sorted((name, tuple(map(int, entry["shape"]))) for name, entry in header.items()))
    except (KeyError, TypeError, ValueError) as error:
        raise LearnerError("The start file's header has a missing or invalid tensor shape.") from error
    if any(len(shape) > DIMENSIONS_MAX for _, shape in shapes):
        raise LearnerError(f"The start file has a tensor with more than {DIMENSIONS_MAX} dimensions.")
    if header != _header_entries([Tensor(name, shape) for name, shape in shapes]):
        raise LearnerError("The start file must contain contiguous float32 tensors, sorted by name.")
    parameters = cast("File", file[data_offset:])
    if len(parameters) != 4 * start.values:
        raise LearnerError(
            f"The start file has {len(parameters) // 4} parameters, but the recipe expects {start.values}."
        )
    return shapes, parameters


def open_model[File: Buffer](file: File) -> tuple[bytes, File]:
    """Return a model file's encoded preprocessing and parameters. Raises `LearnerError` if it is invalid.

    This is stricter than safetensors: each tensor must be exactly where `write_model` puts it. The file's offsets then
    need not be trusted, and the parameters are one contiguous slice, which is not a copy if `file` is a view.
    """
    preprocessing_json, _, parameters, _ = _open(file)
    return preprocessing_json, cast("File", file[len(file) - len(parameters) :])


def family_of_model(file: Buffer) -> Family:
    """Return the family of a model file. Raises `LearnerError` if the file is invalid."""
    return _open(file)[1].recipe.family


def open_forest(file: Buffer) -> tuple[Preprocessing, Forest | None]:
    """Return a model file's preprocessing, and its forest if it is a tree model. Raises `LearnerError`."""
    _, preprocessing, _, forest = _open(file)
    return preprocessing, forest


def _open(file: Buffer) -> tuple[bytes, Preprocessing, memoryview, Forest | None]:
    if isinstance(file, bytes) and len(file) <= CACHED_BYTES_MAX:
        return _validated_once(file)
    return _validated(file)


@lru_cache(maxsize=1)
def _validated_once(file: bytes) -> tuple[bytes, Preprocessing, memoryview, Forest | None]:
    return _validated(file)


def _validated(file: Buffer) -> tuple[bytes, Preprocessing, memoryview, Forest | None]:
    if len(file) > MODEL_FILE_BYTES_MAX:
        raise LearnerError(f"The model file has {len(file)} bytes; at most {MODEL_FILE_BYTES_MAX} are allowed.")
    start, header = _read_header(file)
    preprocessing_json = _pop_preprocessing(header)
    preprocessing = read_preprocessing(preprocessing_json)
    parameters = memoryview(file)[start:]
    if not preprocessing.recipe.family.has_tensors:
        if header != _forest_entries(len(parameters)):
            raise LearnerError("The model file is truncated, or has other tensors than its trees.")
        return preprocessing_json, preprocessing, parameters, forest_of(preprocessing, parameters)
    if header != _header_entries(preprocessing.layout):
        raise LearnerError("The model file's tensors do not match the float32 layout in its metadata.")
    finite_parameters(preprocessing, parameters, "The model file")
    return preprocessing_json, preprocessing, parameters, None


def preprocessing_of(path: Path) -> bytes:
    """Return a model file's encoded preprocessing from its header. Raises `LearnerError`, `OSError`."""
    with path.open("rb") as file:
        return _pop_preprocessing(_read_header(file.read(HEADER_BYTES_MAX))[1])


def _pop_preprocessing(header: dict[str, Any]) -> bytes:
    metadata = header.pop("__metadata__", None)
    if not isinstance(metadata, dict) or metadata.keys() - {OPTIMIZER_KEY, SCALES_KEY, SCORES_KEY} != {METADATA_KEY}:
        raise LearnerError("The file is not a Lepton model: it has no preprocessing metadata.")
    return str(metadata[METADATA_KEY]).encode("utf-8", "replace")


def _read_header(file: Buffer) -> tuple[int, dict[str, Any]]:
    """Return the offset of the tensor data and the parsed header. Raises `LearnerError`."""
    start = 8 + int.from_bytes(file[:8], "little")
    if not 8 < start <= min(len(file), HEADER_BYTES_MAX):
        raise LearnerError("The model file is corrupt or not in safetensors format.")
    try:
        header = read_object(bytes(file[8:start]))
    except ValueError as error:
        raise LearnerError("The model file is corrupt: its header is not valid JSON.") from error
    if not isinstance(header.get("__metadata__", {}), dict):
        raise LearnerError("The file is not a Lepton model: its metadata is not a JSON object.")
    return start, header


def _header_entries(layout: Iterable[Tensor]) -> dict[str, dict[str, object]]:
    """Return the safetensors header entries for tensors that are stored contiguously."""
    entries: dict[str, dict[str, object]] = {}
    start = 0
    for tensor in layout:
        end = start + 4 * tensor.length
        entries[tensor.name] = {"dtype": "F32", "shape": list(tensor.shape), "data_offsets": [start, end]}
        start = end
    return entries


def _forest_entries(size: int) -> dict[str, dict[str, object]]:
    return {FOREST_TENSOR: {"dtype": "U8", "shape": [size], "data_offsets": [0, size]}}


def is_finite(parameters: "Readable") -> bool:
    """Whether all float32 values are finite. It checks in blocks, so that no mask of the model's size is needed."""
    return all(np.isfinite(np.frombuffer(block, "<f4")).all() for block in blocks_of(parameters))


def finite_parameters(
    preprocessing: Preprocessing, parameters: Buffer, subject: str
) -> np.ndarray[tuple[int], np.dtype[np.float32]]:
    """Return a read-only view of the flat vector.

    Raises `LearnerError`, with a message that starts with `subject`, if the length is wrong or a value is not finite.
    """
    if len(parameters) != 4 * preprocessing.length:
        raise LearnerError(
            f"{subject} has {len(parameters)} bytes of parameters; its layout needs {4 * preprocessing.length}."
        )
    flat = np.frombuffer(parameters, "<f4")
    if not is_finite(parameters):
        raise LearnerError(f"{subject} has NaN or infinite parameters.")
    return flat
