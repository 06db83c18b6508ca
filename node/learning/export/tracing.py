"""Exports a program's model to ONNX by tracing it. This executes untrusted code, so it needs the sandbox."""

import warnings
from pathlib import Path
from typing import Any

import torch
from torch import nn

from node.base.buffers.views import Buffer
from node.base.messages import Message
from node.base.ml.ports import LearnerError
from node.learning.data.batches import inputs_in_order
from node.learning.data.datasets import Examples
from node.learning.data.examples import read_rows
from node.learning.spec.preprocessing import Preprocessing
from node.learning.spec.recipe import Recipe
from node.learning.training.forward import scores_of
from node.learning.training.model import load

REASON_CHARACTERS_MAX = 300
_UNSUPPORTED = (
    "ONNX export needs a job with a label, one input tensor and one prediction per example. Export a state dict "
    "instead (--out model.pt), and call torch.onnx.export on the model yourself."
)


class _Scores(nn.Module):
    """Wraps a program's model so that its output has shape (rows, outputs)."""

    def __init__(self, network: nn.Module, recipe: Recipe) -> None:
        super().__init__()
        self.network = network
        self._recipe = recipe

    def forward(self, inputs: torch.Tensor) -> torch.Tensor:
        return scores_of(self.network, inputs, inputs.shape[0], self._recipe).reshape(inputs.shape[0], -1)


def trace(preprocessing: Preprocessing, parameters: Buffer, data: Path | None, opset: int) -> Any:
    """Return the program's network as an ONNX model with a dynamic batch size. Raises `LearnerError`."""
    example = _example(preprocessing, data)
    scores = _Scores(load(preprocessing, parameters), preprocessing.recipe).cpu().eval()
    with torch.no_grad():
        if scores(example).shape[1] != max(1, len(preprocessing.recipe.classes)):
            raise LearnerError(_UNSUPPORTED)
    try:
        # The exporter warns about PyTorch internals, which users cannot act on.
        with warnings.catch_warnings(action="ignore"):
            exported = torch.onnx.export(
                scores, (example,), dynamic_shapes=({0: "rows"},), opset_version=opset, verbose=False
            )
    except torch.onnx.OnnxExporterError as error:
        reason = str(error.__cause__ or error).strip().partition("\n")[0][:REASON_CHARACTERS_MAX]
        raise LearnerError(
            Message.of(
                "PyTorch cannot export this model to ONNX. Use {lepton model predict} instead. Cause: {reason}",
                reason=reason,
            )
        ) from error
    assert exported is not None, "without a file name it returns the model"
    return exported.model_proto


def _example(preprocessing: Preprocessing, data: Path | None) -> torch.Tensor:
    """Return a tracing input: two rows, since a size of 1 is treated as static, and zeros, so that no data leaks."""
    if not preprocessing.recipe.uses_load_data:
        return torch.zeros(2, preprocessing.width)
    if preprocessing.recipe.label is None:
        raise LearnerError(_UNSUPPORTED)
    if data is None:
        raise LearnerError(
            "This program uses load_data, so its input shape depends on the data. To export it, add --data FILE."
        )
    examples = read_rows(preprocessing.recipe, data, labelled=False).examples
    assert isinstance(examples, Examples), "the program read them"
    # The first example that `collate` does not drop, twice.
    pairs = (
        inputs_in_order(preprocessing.recipe, examples[[at, at]], torch.device("cpu"), 2) for at in range(len(examples))
    )
    rows, inputs = next((batch for pair in pairs for batch in pair if batch[1] is not None), (0, None))
    if not isinstance(inputs, torch.Tensor):
        raise LearnerError(_UNSUPPORTED)
    return torch.zeros((2, *inputs.shape[1:]) if rows == 1 else inputs.shape, dtype=inputs.dtype)
