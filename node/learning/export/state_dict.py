"""Exports a model as a plain PyTorch state dict, which `load_state_dict` accepts without Lepton."""

from node.base.buffers.views import Buffer
from node.learning.program.loader import wrap_program_errors
from node.learning.spec.modelfile import open_model
from node.learning.spec.preprocessing import read_preprocessing
from node.learning.training.model import load
from node.learning.training.state_file import encode_state, require_exportable


def write_state_dict(file: Buffer) -> bytes:
    """Return a model file's complete state dict in safetensors format, with frozen tensors and in their own types.

    This builds a program's model, so it needs the sandbox. Raises `LearnerError`.
    """
    preprocessing_json, parameters = open_model(file)
    network = load(read_preprocessing(preprocessing_json), parameters)
    with wrap_program_errors("state_dict"):
        state = network.state_dict()
    require_exportable(state, len(file))
    return encode_state(state)
