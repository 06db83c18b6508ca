import torch

import lepton

open(lepton.data_path("rows.csv")).close()
model = torch.nn.Linear(2, 1, bias=False)
torch.nn.init.zeros_(model.weight)


def validate():
    return {"loss": (model.weight - 1).abs().sum()}


for _ in lepton.rounds(model, examples=64, evaluate=validate, validation_examples=64, default=2):
    model.weight.data += torch.tensor([0.25, 0.125])
