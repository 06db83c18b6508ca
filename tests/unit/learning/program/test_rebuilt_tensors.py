"""Models that rebuild their tensors during evaluation can be loaded and trained afterwards."""

import pytest
import safetensors.torch
import torch
from torch import nn

import lepton
from node.learning.program.modules import load_tensors
from node.learning.script.kept import KeptState
from node.learning.script.tensors import ModelTensors

REBUILDS = {
    "inference": torch.inference_mode()(lambda: torch.zeros(2)),
    "expanded": lambda: torch.zeros(1).expand(2),
}


def with_rebuilt_buffer(kind):
    model = nn.Linear(2, 2)
    model.register_buffer("offsets", REBUILDS[kind]())
    model.register_buffer("tied", model.offsets)
    return model


@pytest.mark.parametrize("kind", REBUILDS)
def test_script_loads_a_rebuilt_buffer(kind):
    model = with_rebuilt_buffer(kind)

    ModelTensors(model, []).load(safetensors.torch.save({"offsets": torch.tensor([1.0, 2.0])}), b"")

    assert model.offsets.tolist() == [1, 2]
    assert model.tied is model.offsets


def test_script_loads_an_excluded_buffer_from_inference_mode():
    model = with_rebuilt_buffer("inference")
    local = safetensors.torch.save({"offsets": torch.tensor([1.0, 2.0])})

    ModelTensors(model, ["offsets"]).load(safetensors.torch.save({}), local)

    assert model.offsets.tolist() == [1, 2]


@pytest.mark.parametrize("kind", REBUILDS)
def test_program_loads_a_rebuilt_buffer(kind):
    model = with_rebuilt_buffer(kind)

    load_tensors(model, {"offsets": torch.tensor([1.0, 2.0])})

    assert model.offsets.tolist() == [1, 2]


def test_kept_module_is_restored_over_a_buffer_from_inference_mode():
    trained = with_rebuilt_buffer("inference")
    trained.offsets = trained.tied = torch.tensor([1.0, 2.0])
    restarted = with_rebuilt_buffer("inference")

    KeptState(restarted).restore(KeptState(trained).save((1, 2)), (1, 2))

    assert restarted.offsets.tolist() == [1, 2]


@pytest.mark.parametrize("is_buffer", [True, False])
def test_training_can_use_a_cache_from_the_first_evaluation(is_buffer):
    model = nn.Linear(1, 1, bias=False)
    if is_buffer:
        model.register_buffer("cache", None, persistent=False)

    @torch.inference_mode()
    def validate():
        model.cache = torch.full([1], 3.0)
        return {"loss": 0.0}

    for _ in lepton.rounds(model, examples=5, evaluate=validate):
        (model.weight * model.cache).sum().backward()

    assert model.weight.grad.item() == 3


def test_error_names_a_buffer_that_evaluation_has_resized():
    model = with_rebuilt_buffer("inference")
    tensors = ModelTensors(model, [])
    state = bytes(tensors.averaged())
    model.offsets = torch.zeros(5)

    with pytest.raises(lepton.ScriptError, match=r"reshaped `offsets`.*persistent=False"):
        tensors.load(state, b"")
