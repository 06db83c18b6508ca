"""Exports a model as a plain PyTorch state dict, which `load_state_dict` accepts without Lepton."""

import io

import safetensors.torch
import torch

from node.learning.program.loader import ProgramError, format_names, wrap_program_errors
from node.learning.spec.modelfile import open_model
from node.learning.spec.preprocessing import read_preprocessing
from node.learning.training.model import load
from node.ml.ports import LearnerError
from node.programs.framing import BODY_BYTES_MAX


def write_state_dict(file: bytes) -> bytes:
    """Return a model file's complete state dict in safetensors format, with frozen tensors and in their own types.

    This builds a program's model, so it needs the sandbox. Raises `LearnerError`.
    """
    preprocessing_json, parameters = open_model(file)
    network = load(read_preprocessing(preprocessing_json), parameters)
    with wrap_program_errors("state_dict"):
        state = network.state_dict()
    if names := [name for name, value in state.items() if getattr(value, "layout", None) != torch.strided]:
        raise ProgramError(
            f"Cannot export {format_names(names)}: a state dict can be exported only with dense tensors."
        )
    if (size := sum(value.nbytes for value in state.values())) > 0.99 * BODY_BYTES_MAX:
        raise LearnerError(
            f"The state dict has {size >> 20} MiB with the frozen tensors; at most {BODY_BYTES_MAX >> 20} MiB can be "
            "exported. The model file holds the trained parameters under their own names: pass it to "
            "safetensors.torch.load_file, and then to load_state_dict with strict=False."
        )
    # safetensors rejects tensors that share memory, but `load_state_dict` expects tied weights under every name.
    tensors, storages = {}, set()
    for name, value in state.items():
        storage = value.untyped_storage()
        is_shared = storage.data_ptr() in storages or storage.nbytes() != value.nbytes
        tensors[name] = (value.clone() if is_shared else value).cpu().contiguous()
        storages.add(storage.data_ptr())
    content: bytes = safetensors.torch.save(tensors, {"format": "pt"})
    return content


def to_torch_format(content: bytes) -> bytes:
    """Convert the result of `write_state_dict` to the format of `torch.save`. Raises `LearnerError`.

    That format is a pickle, so it must be written outside the program's process, which could put code into it.
    """
    try:
        tensors = safetensors.torch.load(content)
    except (safetensors.SafetensorError, KeyError, ValueError, RuntimeError) as error:
        raise LearnerError(f"The program's process sent an invalid state dict: {error!s:.200}.") from error
    file = io.BytesIO()
    torch.save(dict(sorted(tensors.items())), file)
    return file.getvalue()
