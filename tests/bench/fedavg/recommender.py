"""Recommends one of 100 bestsellers, from the sum of the embeddings of a customer's purchases. Item 0 is padding."""

import torch
from torch import nn

BATCH_ROWS = 256


def build(epochs):
    items = nn.Embedding(50_001, 64, padding_idx=0)
    with torch.no_grad():
        items.weight *= 0.02
    model = nn.ModuleDict({"item": items, "head": nn.Linear(64, 100)})
    return model, torch.optim.Adam(model.parameters(), lr=0.01, fused=True), None


def predict(model, purchases):
    return model.head(model.item(torch.tensor(purchases)).sum(1))
