"""Turns a program's model into ONNX by running it on an example. This runs a stranger's code: see `program`."""

import warnings
from pathlib import Path
from typing import Any

import torch
from torch import nn

from node.base.ports import LearnerError
from node.learning.data.examples import read_rows
from node.learning.spec.preprocessing import Preprocessing
from node.learning.spec.recipe import Recipe
from node.learning.training.model import load, scores_of

REASON_CHARACTERS_MAX = 300


class _Scores(nn.Module):
    """A program's model, with answers of the shape (rows, answers)."""

    def __init__(self, network: nn.Module, recipe: Recipe) -> None:
        super().__init__()
        self.network = network
        self._recipe = recipe

    def forward(self, inputs: torch.Tensor) -> torch.Tensor:
        return scores_of(self.network, inputs, self._recipe).reshape(inputs.shape[0], -1)


def trace(plan: Preprocessing, parameters: bytes, data: Path | None, opset: int) -> Any:
    """The ONNX model of the program's layers, for any number of rows. Raises `LearnerError`."""
    example = _example(plan, data)
    scores = _Scores(load(plan, parameters), plan.recipe).cpu().eval()
    try:
        # The exporter warns of changes inside PyTorch, which nobody here can act on.
        with warnings.catch_warnings(action="ignore"):
            found = torch.onnx.export(
                scores, (example,), dynamic_shapes=({0: "rows"},), opset_version=opset, verbose=False
            )
    except torch.onnx.OnnxExporterError as error:
        why = str(error.__cause__ or error).strip().partition("\n")[0][:REASON_CHARACTERS_MAX]
        raise LearnerError(f"PyTorch cannot write this model as ONNX; lepton model predict works. {why}") from error
    assert found is not None, "without a file name it returns the model"
    return found.model_proto


def _example(plan: Preprocessing, data: Path | None) -> torch.Tensor:
    """Two rows, because the exporter takes a size of one for fixed. Zeros, so that no real row gets into the file."""
    if not plan.recipe.reads_itself:
        return torch.zeros(2, plan.width)
    if data is None:
        raise LearnerError("This program reads its data itself. To show what its inputs look like, add --data FILE.")
    examples = read_rows(plan.recipe, data, labelled=False).examples
    assert examples is not None, "the program read them"
    return torch.zeros_like(torch.from_numpy(examples[[0, 0]]))
