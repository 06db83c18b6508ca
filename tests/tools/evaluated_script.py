"""A small training script whose model is evaluated, and its scores in plain PyTorch."""

import safetensors.torch
import torch

import lepton

SCRIPT = """\
import torch

import lepton

x, y = torch.load(lepton.data_path())
x = x - lepton.sum("total", x.sum(0)) / lepton.sum("count", len(x))
split = 0 if lepton.is_evaluation() else len(x) // 2
model = torch.nn.Linear(3, 1)
optimizer = torch.optim.SGD(model.parameters(), lr=0.1)


def evaluate():
    errors = model(x[split:]) - y[split:]
    return {"loss": errors.square().mean(), "mae": errors.abs().mean()}


for epoch in lepton.rounds(model, examples=split, evaluate=evaluate, validation_examples=len(x) - split):
    open("trained", "w").close()
    (model(x[:split]) - y[:split]).square().mean().backward()
    optimizer.step()
"""


def write_examples(path, count, seed):
    x = torch.randn(count, 3, generator=torch.Generator().manual_seed(seed))
    torch.save((x + seed, x[:, :1] * 2 + 1), path)
    return path


def trained_script(folder, script=SCRIPT):
    """The model file, in a folder without the script or its draft."""
    (folder / "train.py").write_text(script)
    (folder / "elsewhere").mkdir()
    model = folder / "elsewhere" / "model.safetensors"
    lepton.simulate(folder / "train.py", write_examples(folder / "first.pt", 120, 0), out=model, quiet=True)
    (folder / "train.py").unlink()
    return model


def expected_scores(model, data):
    """The inputs are centred by the mean of the training data, not by their own."""
    x, y = torch.load(data)
    x = x - torch.load(model.parent.parent / "first.pt")[0].mean(0)
    tensors = safetensors.torch.load_file(model)
    errors = x @ tensors["weight"].T + tensors["bias"] - y
    return {"loss": errors.square().mean().item(), "mae": errors.abs().mean().item()}
