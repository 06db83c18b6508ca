"""Classifies 8 x 8 images of digits with a plain PyTorch loop, a cosine schedule and autocast."""

import argparse

import numpy as np
import torch
from torch import nn
from torch.utils.data import DataLoader, TensorDataset, random_split

import lepton

parser = argparse.ArgumentParser()
parser.add_argument("--epochs", type=int, default=10)
args = parser.parse_args()
torch.manual_seed(0)
device = "cuda" if torch.cuda.is_available() else "cpu"

data = np.load(lepton.data_path(default="digits.npz"))
train_set, val_set = random_split(TensorDataset(torch.tensor(data["x"]), torch.tensor(data["y"])), [0.8, 0.2])
loader = DataLoader(train_set, batch_size=32, shuffle=True)
model = nn.Sequential(nn.Linear(64, 32), nn.ReLU(), nn.Dropout(0.1), nn.Linear(32, 10)).to(device)
optimizer = torch.optim.SGD(model.parameters(), lr=0.2, momentum=0.9)
scheduler = torch.optim.lr_scheduler.CosineAnnealingLR(optimizer, T_max=lepton.total_rounds(args.epochs))


@torch.no_grad()
def validate() -> dict[str, float]:
    """Return the model's metrics on the validation set."""
    model.eval()
    x, y = (tensor.to(device) for tensor in val_set[:])
    logits = model(x)
    return {
        "loss": nn.functional.cross_entropy(logits, y).item(),
        "accuracy": (logits.argmax(1) == y).float().mean().item(),
    }


for epoch in lepton.rounds(
    model,
    examples=len(train_set),
    evaluate=validate,
    validation_examples=len(val_set),
    end_with="best",
    default=args.epochs,
):
    while scheduler.last_epoch < epoch:  # catch up after a restart or a skipped round
        scheduler.step()
    model.train()
    for x, y in loader:
        with torch.autocast(device, dtype=torch.bfloat16):
            loss = nn.functional.cross_entropy(model(x.to(device)), y.to(device))
        optimizer.zero_grad()
        loss.backward()
        optimizer.step()
    print(f"epoch {epoch}: learning rate {scheduler.get_last_lr()[0]:.6f}, {validate()}")

torch.save(model.state_dict(), "model.pt")
