"""SCAFFOLD (Karimireddy et al., 2020): control variates correct each member's gradients for its drift."""

import argparse

import numpy as np
import torch
from torch import nn
from torch.nn.utils import parameters_to_vector

import lepton

parser = argparse.ArgumentParser()
parser.add_argument("--lr", type=float, default=0.1)
parser.add_argument("--batch-size", type=int, default=32)
args = parser.parse_args()
torch.manual_seed(0)

data = np.load(lepton.data_path(default="digits.npz"))
x, y = torch.tensor(data["x"]), torch.tensor(data["y"])
x_val, y_val = torch.tensor(data["x_val"]), torch.tensor(data["y_val"])
model = nn.Sequential(nn.Linear(64, 32), nn.Tanh(), nn.Linear(32, 10))
optimizer = torch.optim.SGD(model.parameters(), lr=args.lr)  # the formulas assume plain SGD

# As buffers, both variates bypass a server optimizer. The member's own is excluded, and survives a restart.
sizes = [parameter.numel() for parameter in model.parameters()]
model.register_buffer("control", torch.zeros(sum(sizes)))
model.register_buffer("own_control", torch.zeros(sum(sizes)))


@torch.no_grad()
def validate() -> dict[str, float]:
    """Return the model's loss on the validation set."""
    return {"loss": nn.functional.cross_entropy(model(x_val), y_val).item()}


for _ in lepton.rounds(
    model, examples=len(x), evaluate=validate, validation_examples=len(x_val), exclude=["own_control"], default=10
):
    start = parameters_to_vector(model.parameters()).detach()
    correction = model.control - model.own_control
    batches = torch.randperm(len(x)).split(args.batch_size)
    for batch in batches:
        optimizer.zero_grad()
        nn.functional.cross_entropy(model(x[batch]), y[batch]).backward()
        for parameter, part in zip(model.parameters(), correction.split(sizes), strict=True):
            parameter.grad += part.view_as(parameter)
        optimizer.step()

    # Option II of the paper. The next global variate is the average of the contributors' own.
    moved = start - parameters_to_vector(model.parameters()).detach()
    model.own_control.copy_(moved / (len(batches) * args.lr) - correction)
    model.control.copy_(model.own_control)
