"""Ditto (Li et al., 2021): besides the global model, each member trains a personal one that is pulled toward it."""

import argparse
import copy

import numpy as np
import torch
from torch import nn

import lepton

parser = argparse.ArgumentParser()
parser.add_argument("--lr", type=float, default=0.1)
parser.add_argument("--batch-size", type=int, default=32)
parser.add_argument("--pull", type=float, default=0.1, help="the paper's lambda; 0 is local-only training")
args = parser.parse_args()
torch.manual_seed(0)

data = np.load(lepton.data_path(default="digits.npz"))
x, y = torch.tensor(data["x"]), torch.tensor(data["y"])
x_val, y_val = torch.tensor(data["x_val"]), torch.tensor(data["y_val"])
shared = nn.Sequential(nn.Linear(64, 32), nn.Tanh(), nn.Linear(32, 10))
personal = copy.deepcopy(shared)
models = nn.ModuleDict({"shared": shared, "personal": personal})
optimizer = torch.optim.SGD(models.parameters(), lr=args.lr)


@torch.no_grad()
def validate() -> dict[str, float]:
    """Return both models' losses on the validation set. The job selects its result by `loss`."""
    return {
        "loss": nn.functional.cross_entropy(personal(x_val), y_val).item(),
        "shared_loss": nn.functional.cross_entropy(shared(x_val), y_val).item(),
    }


# The personal model stays at its member, survives a restart, and is part of that member's export.
for _ in lepton.rounds(
    models, examples=len(x), evaluate=validate, validation_examples=len(x_val), exclude=["personal.*"], default=10
):
    anchors = [parameter.detach().clone() for parameter in shared.parameters()]
    for batch in torch.randperm(len(x)).split(args.batch_size):
        loss = sum(nn.functional.cross_entropy(model(x[batch]), y[batch]) for model in (shared, personal))
        distance = sum(
            (own - anchor).square().sum() for own, anchor in zip(personal.parameters(), anchors, strict=True)
        )
        optimizer.zero_grad()
        (loss + args.pull / 2 * distance).backward()
        optimizer.step()
