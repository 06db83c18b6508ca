"""Selecting and naming the device, and training on a simulated one with the CPU as the reference."""

import json
from collections import OrderedDict, UserDict, namedtuple
from dataclasses import dataclass
from types import SimpleNamespace

import pytest
import torch
from torch import nn
from torch.nn.utils.rnn import pack_sequence

from node.base.ml.ports import DeviceError
from node.learning.data.collation import to_device
from node.learning.evaluation.dry_run import try_job
from node.learning.program import devices
from node.learning.program.devices import describe_device, place, select_device
from node.learning.program.instance import restart_program
from node.learning.program.modes import training_mode
from node.learning.spec.recipe import DEVICE_VARIABLE, FILES_VARIABLE
from tests.tools.simulated_device import simulated

pytestmark = pytest.mark.cpu_only

LARGE = devices.SMALL_VALUES_MAX + 1
Pair = namedtuple("Pair", "values name")


@dataclass(frozen=True, slots=True)
class Record:
    values: object
    name: str = "a"


class Encoding(UserDict):
    """Like `transformers.BatchEncoding`, whose `to` moves only the top level, in place."""

    def to(self, device):
        raise AssertionError(device)


class Graph:
    def __init__(self, values):
        self.hidden = lambda: values

    def to(self, device):
        return Graph(self.hidden().to(device, torch.float32))


CONTAINERS = {
    "namedtuple": (lambda values: Pair(values, "a"), lambda batch: batch.values),
    "dataclass": (lambda values: Record(Record(values)), lambda batch: batch.values.values),
    "encoding": (lambda values: Encoding(ids=[values], text=["a"]), lambda batch: batch["ids"][0]),
    "list of dicts": (lambda values: [OrderedDict(boxes=values)], lambda batch: batch[0]["boxes"]),
    "packed": (lambda values: {"words": pack_sequence([values])}, lambda batch: batch["words"].data),
    "namespace": (lambda values: SimpleNamespace(values=values), lambda batch: batch.values),
    "own to": (lambda values: {"graph": Graph(values)}, lambda batch: batch["graph"].hidden()),
}


@pytest.mark.parametrize("name", CONTAINERS)
def test_a_nested_batch_moves_and_keeps_its_type(simulated_device, name):
    wrap, unwrap = CONTAINERS[name]
    batch = wrap(torch.ones(2, dtype=torch.float64))

    moved = to_device(batch, torch.device(simulated_device))

    assert type(moved) is type(batch)
    assert (unwrap(moved).device.type, unwrap(batch).device.type) == (simulated_device, "cpu")
    assert to_device(batch, torch.device("cpu")) is batch


def test_auto_names_the_device_that_a_model_gets(monkeypatch):
    with simulated("cuda"), monkeypatch.context() as patch:
        patch.setenv(DEVICE_VARIABLE, "auto")
        assert describe_device() == "cuda (simulated), or cpu if the model has at most 100,000 parameters"
        assert select_device(1).type == "cpu"
        assert describe_device() == "cpu instead of cuda, because the model has at most 100,000 parameters"
        assert select_device(LARGE).type == "cuda"
        assert describe_device() == "cuda (simulated)"


def test_a_missing_device_file_is_named(monkeypatch):
    monkeypatch.setattr(torch.backends.cuda, "is_built", lambda: True)
    monkeypatch.setattr(torch.cuda, "is_available", lambda: False)
    monkeypatch.setattr(devices, "has_nvidia_gpu", lambda: True)
    monkeypatch.setattr(devices, "missing_device_files", lambda: ["/dev/nvidia-uvm"])

    assert describe_device() == "cpu, although this machine has a GPU: the training process has no /dev/nvidia-uvm"
    monkeypatch.setenv(DEVICE_VARIABLE, "cuda")
    with pytest.raises(DeviceError, match='device = "cuda", but the training process has no /dev/nvidia-uvm'):
        select_device(1)


def test_a_float64_model_avoids_mps_unless_the_operator_chose_it(monkeypatch):
    with simulated("mps"), monkeypatch.context() as patch:
        with pytest.raises(DeviceError, match="float64"):
            place(nn.Linear(1, 1).double())
        patch.setenv(DEVICE_VARIABLE, "auto")
        assert place(nn.Linear(LARGE, 1).double()).weight.is_cpu


def test_a_frozen_lstm_in_a_released_job_trains_on_cuda():
    with simulated("cuda"):
        lstm = place(nn.LSTM(2, 2).requires_grad_(False))
        inputs = torch.ones(3, 2, device="cuda").requires_grad_()
        with training_mode(lstm, SimpleNamespace(follows_pytorch=False)):
            lstm(inputs)[0].sum().backward()

    assert inputs.grad.any()


BASE = """
import os, torch
from torch import nn
X = torch.randn(60, 4, generator=torch.Generator().manual_seed(1))
Y = (X[:, 0] > 0).float()
DEVICE = os.environ.get("LEPTON_DEVICE", "cpu")
load_data = lambda path, config: (X, Y)
build_model = lambda config: nn.Linear(4, 1)
class Recurrent(nn.Module):
    def __init__(self, is_frozen=False):
        super().__init__()
        self.first, self.lstm, self.head = nn.Linear(4, 4), nn.LSTM(4, 4), nn.Linear(4, 1)
        self.lstm.requires_grad_(not is_frozen)
    def forward(self, inputs):
        return self.head(self.lstm(self.first(inputs)[None])[0][-1])
"""
PROGRAMS = {
    "float64 inputs": "load_data = lambda path, config: (X.double().numpy(), Y.double().numpy())",
    "Python floats": "load_data = lambda path, config: [(x.tolist(), float(y)) for x, y in zip(X, Y)]",
    "LSTM": "build_model = lambda config: Recurrent()",
    "frozen LSTM": "build_model = lambda config: Recurrent(is_frozen=True)",
    "tensors on the device": "load_data = lambda path, config: (X.to(DEVICE), Y.to(DEVICE))",
    "examples on the device": "load_data = lambda path, config: list(zip(X.to(DEVICE), Y.to(DEVICE)))",
    "standardized on the device": "load_data = lambda path, config: (X.to(DEVICE), Y.to(DEVICE))",
    "collate moves the batch": "collate = lambda rows: [torch.stack(field).to(DEVICE) for field in zip(*rows)]",
}


@pytest.mark.tier("release")
@pytest.mark.parametrize(
    "label",
    [pytest.param("y", marks=pytest.mark.tier("release")), {"kind": "numeric", "name": "y"}],
    ids=["binary", "numeric"],
)
@pytest.mark.parametrize("name", PROGRAMS)
def test_a_program_trains_as_on_the_cpu(name, label, tmp_path, monkeypatch):
    monkeypatch.setenv(FILES_VARIABLE, str(tmp_path))
    (data := tmp_path / "data.txt").write_text("x")
    training = {"epochs": 1, "batch_rows": 20, "optimiser": "sgd", "learning_rate": 0.1}
    model = {"kind": "program", "source": BASE + PROGRAMS[name]}
    fields = {"label": label, "model": model, "training": training, "seed": 5, "reproducible": True}
    recipe = json.dumps(fields | ({"standardize_targets": True} if "standardized" in name and label != "y" else {}))
    restart_program()
    expected = try_job(recipe.encode(), data, 2)

    for kind in ("cuda", "mps"):
        with simulated(kind):
            trial = try_job(recipe.encode(), data, 2)

        assert trial.device.startswith(kind)
        assert trial.update_norm == pytest.approx(expected.update_norm)
        assert trial.held_out == expected.held_out
