"""Converts between a model's own tensors and those in its flat vector. This module must not import torch.

`node.base.ml.normalization` describes how buffers are encoded. The formulas take the library of their values as `xp`:
`torch` for a module's tensors, which may be on a GPU, and `numpy` where a model is only moved.
"""

from collections.abc import Collection, Mapping, Sequence
from types import ModuleType
from typing import Any, Final

import numpy as np

from node.base.buffers.views import Buffer
from node.base.ml.normalization import BUFFER_SUFFIX, STATISTICS_SCALE, VARIANCE_SUFFIX
from node.base.ml.ports import LearnerError
from node.learning.program.errors import ProgramError
from node.learning.program.loader import format_names
from node.learning.spec.misfit import first_misfit
from node.learning.spec.modelfile import Floats32, finite_parameters, write_start
from node.learning.spec.preprocessing import Preprocessing

RUNNING_VARIANCE: Final = "running_var"
_VARIANCE_MIN: Final = 1e-30


def plain_buffers(preprocessing: Preprocessing) -> set[str]:
    """Name the buffers that a job stores in the usual encoding, and not in that of a variance."""
    names = (tensor.name for tensor in preprocessing.layout)
    return {name.removesuffix(BUFFER_SUFFIX) for name in names if name.endswith(BUFFER_SUFFIX)}


def buffer_name(name: str, plain: Collection[str]) -> str:
    """A buffer's name in a model file, which says how it is encoded. See `plain_buffers`."""
    is_variance = name.endswith(RUNNING_VARIANCE) and name not in plain
    return name + (VARIANCE_SUFFIX if is_variance else BUFFER_SUFFIX)


def encode_buffer(stored_name: str, value: Any, xp: ModuleType) -> Any:
    """The stored values of a float32 buffer."""
    if stored_name.endswith(VARIANCE_SUFFIX):
        value = xp.log(value.clip(_VARIANCE_MIN))
    return value / STATISTICS_SCALE


def decode_tensor(stored_name: str, value: Any, xp: ModuleType) -> tuple[str, Any]:
    """The model's own name and values for a stored tensor. A parameter is returned as it is."""
    if stored_name.endswith(VARIANCE_SUFFIX):
        return stored_name.removesuffix(VARIANCE_SUFFIX), xp.exp(value * STATISTICS_SCALE)
    if stored_name.endswith(BUFFER_SUFFIX):
        return stored_name.removesuffix(BUFFER_SUFFIX), value * STATISTICS_SCALE
    return stored_name, value


def stored_arrays(preprocessing: Preprocessing, parameters: Buffer) -> dict[str, Floats32]:
    """Views of the flat vector, by their stored names. Raises `LearnerError` if it is invalid."""
    flat = finite_parameters(preprocessing, parameters, "The base model")
    arrays = {}
    start = 0
    for tensor in preprocessing.layout:
        arrays[tensor.name] = flat[start : start + tensor.length].reshape(tensor.shape)
        start += tensor.length
    return arrays


def decode_arrays(stored: Mapping[str, Floats32]) -> dict[str, Floats32]:
    """The model's own tensors. The parameters share the memory of `stored`."""
    with np.errstate(over="ignore"):
        decoded = [decode_tensor(name, value, np) for name, value in stored.items()]
    # Arithmetic turns an array without dimensions into a scalar.
    return {name: np.asarray(value) for name, value in decoded}


def require_shapes(preprocessing: Preprocessing, shapes: Mapping[str, Sequence[int]]) -> None:
    """Raise `ProgramError` unless the job's layout has these shapes, by their stored names."""
    layout = sorted((name, tuple(shape)) for name, shape in shapes.items())
    if misfit := first_misfit(preprocessing.tensors, tuple(layout)):
        raise ProgramError(
            f"The program builds a model with different parameter names or shapes than at the proposer: {misfit}. "
            "Compare your versions of torch and of the packages that the program imports."
        )


def finite_start(stored: Mapping[str, Floats32], frozen: str | None) -> bytes:
    """The start file with these tensors. Raises `LearnerError` unless they are finite."""
    if names := [name for name, value in stored.items() if not np.isfinite(value).all()]:
        raise LearnerError(
            f"build_model returned a model with NaN or infinite parameters: {format_names(names)}. "
            "Make constants such as masks buffers, with register_buffer."
        )
    return write_start(stored, frozen)
