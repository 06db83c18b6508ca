"""A training script with pooled normalization and class weights, and the same statistics in NumPy."""

import math

import numpy as np
import pytest

SCRIPT = """\
import json
import os

import numpy as np
import torch
from torch import nn

import lepton

data = np.load(lepton.data_path(default="site.npz"))
x, y = data["x"], torch.from_numpy(data["y"])
lepton.same("classes", ["cat", "dog", "bird"])
counts = lepton.sum("class_counts", torch.bincount(y, minlength=3))
rows, voxels = lepton.sum("sizes", [len(y), int(data["voxels"])])
mean = lepton.sum("intensities", x.sum(0)) / rows
variance = lepton.sum("deviations", ((x - mean) ** 2).sum(0)) / rows

model = nn.ModuleDict({"net": nn.Linear(2, 3), "criterion": nn.CrossEntropyLoss(weight=rows / (3 * counts))})
model.register_buffer("mean", torch.tensor(mean, dtype=torch.float32))
optimizer = torch.optim.SGD(model.parameters(), lr=0.1)


def loss():
    inputs = (torch.from_numpy(x) - model.mean) / torch.from_numpy(variance).sqrt()
    return model["criterion"](model["net"](inputs.float()), y)


def validate():
    return {"loss": loss(), "offset": x.mean() - model.mean.mean().item()}


for _ in lepton.rounds(model, examples=len(y), evaluate=validate, validation_examples=len(y), default=2):
    optimizer.zero_grad()
    loss().backward()
    optimizer.step()
used = {"counts": counts.tolist(), "voxels": voxels, "mean": mean.tolist(), "variance": variance.tolist()}
with open("used.tmp", "w") as file:
    json.dump(used | {"weights": model["criterion"].weight.tolist()}, file)
os.rename("used.tmp", "used.json")
"""


def write_site(path, seed):
    """Sites differ in size and mean. Only the one with seed 1 has the third class."""
    generator = np.random.default_rng(seed)
    rows = 60 + 20 * seed
    labels = np.arange(rows) % (3 if seed == 1 else 2)
    np.savez(path, x=generator.normal(1000 + 5 * seed, 2, (rows, 2)), y=labels, voxels=10**17 + seed + 1)
    return path


def expected(paths):
    """What the script should write to used.json."""
    sites = [dict(np.load(path)) for path in paths]
    x, y = (np.concatenate([site[name] for site in sites]) for name in "xy")
    counts = np.bincount(y)
    return {
        "counts": counts.tolist(),
        "voxels": sum(int(site["voxels"]) for site in sites),
        "mean": pytest.approx([math.fsum(column) / len(x) for column in x.T], rel=1e-14),
        "variance": pytest.approx(x.var(0).tolist(), rel=1e-12),
        "weights": pytest.approx((len(y) / (3 * counts)).tolist(), rel=1e-6),
    }
