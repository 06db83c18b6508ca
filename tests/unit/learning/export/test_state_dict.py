"""A model's state dict and outputs are usable without Lepton."""

import json

import numpy as np
import pytest
import torch

from node.api import InvalidArgument, Member
from node.base.ml.ports import LearnerError
from node.learning.evaluation import outputs
from node.learning.evaluation.baseline import train_baseline
from node.learning.spec.recipe import FILES_VARIABLE

SOURCE = """
import torch
from torch import nn

IMAGES = torch.linspace(-1, 1, 48).reshape(12, 1, 2, 2)

def build_model(config):
    tied = nn.Conv2d(2, 2, 1)
    return nn.Sequential(nn.Conv2d(1, 2, 1).requires_grad_(False), nn.BatchNorm2d(2), tied, tied)

def load_data(path, config):
    return [{"image": image, "name": f"scan {index}"} for index, image in enumerate(IMAGES)]

def loss(model, batch):
    return model(batch["image"]).square().mean()

def predict(model, batch):
    return {"name": batch["name"], "map": model(batch["image"])}
"""


@pytest.mark.tier("ci")
async def test_the_exported_state_dict_reproduces_the_predictions(tmp_path, monkeypatch):
    monkeypatch.setenv(FILES_VARIABLE, str(tmp_path))
    training = {"epochs": 1, "batch_rows": 6, "optimiser": "sgd", "learning_rate": 0.1}
    recipe = {"model": {"kind": "program", "source": SOURCE}, "training": training, "seed": 1}
    file, data = tmp_path / "model.safetensors", tmp_path / "scans"
    data.mkdir()
    (data / "scan.txt").write_text("unused")
    file.write_bytes(train_baseline(json.dumps(recipe).encode(), [data], 2))
    member = Member(tmp_path)
    await member.programs.allow(write(tmp_path / "program.py", SOURCE))

    await member.models.export(file, tmp_path / "model.pt")
    await member.models.export(file, tmp_path / "trained.pt", trained_only=True)
    predictions = await member.models.predict(file, "scans")
    predictions.write("scans", tmp_path / "maps.npz")

    program = {}
    exec(SOURCE, program)
    model = program["build_model"]({}).eval()
    model.load_state_dict(torch.load(tmp_path / "model.pt"))
    expected = model(program["IMAGES"]).detach().numpy()
    with np.load(tmp_path / "maps.npz") as arrays:
        np.testing.assert_allclose([arrays[f"{index}_map"] for index in range(12)], expected, atol=1e-6)
    assert json.loads(outputs.as_json(predictions.answers))[3]["name"] == "scan 3"
    trained = torch.load(tmp_path / "trained.pt")
    assert sorted(trained) == ["1.bias", "1.running_mean", "1.running_var", "1.weight", "2.bias", "2.weight"]
    torch.testing.assert_close(trained, {name: model.state_dict()[name] for name in trained}, rtol=0, atol=0)
    with pytest.raises(LearnerError, match="records no PEFT adapter"):
        await member.models.export(file, tmp_path / "adapter", peft=True)


@pytest.mark.parametrize(
    ("out", "options", "message"),
    [
        ("model.onnx", {"trained_only": True}, "needs a .pt"),
        ("adapter.safetensors", {"peft": True}, "writes a folder"),
        ("adapter", {"peft": True, "trained_only": True}, "leave out --trained-only"),
    ],
)
async def test_export_rejects_options_that_do_not_fit(out, options, message, tmp_path):
    with pytest.raises(InvalidArgument, match=message):
        await Member(tmp_path).models.export(tmp_path / "model.safetensors", tmp_path / out, **options)


def write(path, text):
    path.write_text(text)
    return path


@pytest.mark.parametrize("array", [["O", [1], "AAAAAAAAAAA="], ["float32", [2**40], ""], 7])
def test_an_invalid_array_from_a_program_is_rejected(array):
    with pytest.raises(LearnerError, match="invalid predictions"):
        outputs.decode(json.dumps([{"$array": array}]).encode())
