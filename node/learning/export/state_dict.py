"""Exports a model as a plain PyTorch state dict, which `load_state_dict` accepts without Lepton."""

import io

import torch

from node.base.buffers.views import Buffer
from node.base.ml.ports import LearnerError
from node.base.sandbox.framing import BODY_BYTES_MAX
from node.learning.program.loader import wrap_program_errors
from node.learning.spec.modelfile import open_model
from node.learning.spec.preprocessing import read_preprocessing
from node.learning.training.model import load
from node.learning.training.state_file import decode_state, encode_state


def write_state_dict(file: Buffer) -> bytes:
    """Return a model file's complete state dict in safetensors format, with frozen tensors and in their own types.

    This builds a program's model, so it needs the sandbox. Raises `LearnerError`.
    """
    preprocessing_json, parameters = open_model(file)
    network = load(read_preprocessing(preprocessing_json), parameters)
    with wrap_program_errors("state_dict"):
        state = network.state_dict()
    size = sum(value.nbytes for value in state.values() if getattr(value, "layout", None) == torch.strided)
    size_max = BODY_BYTES_MAX + len(file)
    if size > size_max - BODY_BYTES_MAX // 100:
        raise LearnerError(
            f"The state dict has {size >> 20} MiB with the frozen tensors; at most {size_max >> 20} MiB can be "
            "exported. The model file holds the trained parameters under their own names: pass it to "
            "safetensors.torch.load_file, and then to load_state_dict with strict=False."
        )
    return encode_state(state)


def to_torch_format(content: bytes) -> bytes:
    """Convert the result of `write_state_dict` to the format of `torch.save`. Raises `LearnerError`.

    That format is a pickle, so it must be written outside the program's process, which could put code into it.
    """
    try:
        tensors = decode_state(content)
    except ValueError as error:
        raise LearnerError(f"The program's process sent an invalid state dict: {error!s:.200}.") from error
    file = io.BytesIO()
    torch.save(dict(sorted(tensors.items())), file)
    return file.getvalue()
