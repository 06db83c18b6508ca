"""Passes a state dict out of a program's process, without a pickle."""

import io
import json
from collections.abc import Mapping
from typing import Any, Final

import safetensors.torch
import torch

from node.base.documents import read_object
from node.base.ml.ports import LearnerError
from node.base.sandbox.framing import BODY_BYTES_MAX
from node.learning.program.errors import ProgramError
from node.learning.program.loader import format_names
from node.learning.training.tensor_file import STATE_METADATA, metadata_of

_EXTRA: Final = "extra_state"
"""The key in the safetensors metadata whose JSON has the entries that are not tensors."""


def require_exportable(state: Mapping[str, Any], model_bytes: int) -> None:
    """Raise `ProgramError` if a state dict is too much larger than its model file to leave the program's process."""
    size = sum(value.nbytes for value in state.values() if getattr(value, "layout", None) == torch.strided)
    size_max = BODY_BYTES_MAX + model_bytes
    if size > size_max - BODY_BYTES_MAX // 100:
        raise ProgramError(
            f"The state dict has {size >> 20} MiB with the frozen tensors; at most {size_max >> 20} MiB can be "
            "exported. Leave those out with --trained-only, or export a PEFT adapter with --peft."
        )


def encode_state(state: Mapping[str, Any]) -> bytes:
    """Return a state dict in safetensors format, with its tensors in their own types. Raises `ProgramError`."""
    extra = {name: value for name, value in state.items() if getattr(value, "layout", None) != torch.strided}
    if names := [name for name, value in extra.items() if not _is_json(value)]:
        raise ProgramError(
            f"Cannot export {format_names(names)}: a state dict can be exported only with dense tensors, and with "
            "extra state that consists of dicts, lists, strings and numbers. The model file holds the trained "
            "parameters under their own names: read it with safetensors.torch.load_file."
        )
    # safetensors rejects tensors that share memory, but `load_state_dict` expects tied weights under every name.
    tensors, storages = {}, set()
    for name, value in state.items():
        if name not in extra:
            storage = value.untyped_storage()
            is_shared = storage.data_ptr() in storages or storage.nbytes() != value.nbytes
            tensors[name] = (value.clone() if is_shared else value).cpu().contiguous()
            storages.add(storage.data_ptr())
    metadata = STATE_METADATA | ({_EXTRA: json.dumps(extra)} if extra else {})
    content: bytes = safetensors.torch.save(tensors, metadata)
    return content


def to_torch_format(content: bytes) -> bytes:
    """Convert the result of `encode_state` to the format of `torch.save`. Raises `LearnerError`.

    That format is a pickle, so it must be written outside the program's process, which could put code into it.
    """
    try:
        tensors = safetensors.torch.load(content)
        extra = read_object(metadata_of(content).get(_EXTRA, "{}").encode())
    except (safetensors.SafetensorError, KeyError, RuntimeError, ValueError) as error:
        raise LearnerError(f"The program's process sent an invalid state dict: {error!s:.200}.") from error
    file = io.BytesIO()
    torch.save(dict(sorted((extra | tensors).items())), file)
    return file.getvalue()


def _is_json(value: Any) -> bool:
    try:
        return bool(json.loads(json.dumps(value, allow_nan=False)) == value)
    except TypeError, ValueError:
        return False
