"""The simulated GPU rejects what a real one rejects, and Lepton's models really go to it."""

import pytest
import torch
from torch import nn

from node.learning.program.devices import place
from tests.tools.simulated_device import simulated

pytestmark = pytest.mark.cpu_only


def test_a_small_model_and_its_gradients_are_on_the_device(simulated_device):
    model = place(nn.Linear(2, 1))
    seen = []
    outputs = model(torch.ones(3, 2, device=simulated_device))
    outputs.register_hook(lambda gradient: seen.append(gradient * 2))

    outputs.sum().backward()

    assert {value.device.type for value in (model.weight, model.weight.grad, *seen)} == {simulated_device}
    assert model.weight.grad.cpu().numpy().tolist() == [[3, 3]]


@pytest.mark.parametrize("call", [lambda function: function, torch.vmap])
def test_mixed_devices_are_rejected(simulated_device, call):
    with pytest.raises(RuntimeError, match="same device"):
        call(lambda row: row + torch.ones(2))(torch.ones(3, 2).to(simulated_device))


def test_numpy_needs_a_copy_on_the_cpu(simulated_device):
    source = torch.ones(2)
    with pytest.raises(TypeError, match=r"Use Tensor\.cpu"):
        torch.as_tensor(source, device=simulated_device).numpy()
    assert source.is_cpu


def test_mps_has_no_float64():
    with simulated("mps"), pytest.raises(TypeError, match="float64"):
        torch.ones(2, device="mps").double()


def test_cudnn_has_no_backward_pass_in_eval_mode():
    with simulated("cuda"), pytest.raises(RuntimeError, match="only be called in training mode"):
        place(nn.LSTM(2, 2)).eval()(torch.ones(3, 2, device="cuda"))[0].sum().backward()
