"""Classifies 8 x 8 images of digits with Lightning, a one-cycle schedule and gradient accumulation."""

import argparse
import os
from typing import Any

import lightning
import numpy as np
import torch
from torch import nn
from torch.utils.data import DataLoader, TensorDataset, random_split

import lepton


class Classifier(lightning.LightningModule):
    """An MLP."""

    def __init__(self) -> None:
        super().__init__()
        self.layers = nn.Sequential(nn.Linear(64, 32), nn.ReLU(), nn.Dropout(0.1), nn.Linear(32, 10))

    def training_step(self, batch: list[torch.Tensor]) -> torch.Tensor:
        x, y = batch
        return nn.functional.cross_entropy(self.layers(x), y)

    def validation_step(self, batch: list[torch.Tensor]) -> None:
        x, y = batch
        logits = self.layers(x)
        self.log("val_loss", nn.functional.cross_entropy(logits, y), sync_dist=True)
        self.log("val_accuracy", (logits.argmax(1) == y).float().mean(), sync_dist=True)

    def configure_optimizers(self) -> Any:
        optimizer = torch.optim.SGD(self.parameters(), lr=0.3, momentum=0.9)
        steps = self.trainer.estimated_stepping_batches
        scheduler = torch.optim.lr_scheduler.OneCycleLR(optimizer, max_lr=0.3, total_steps=steps)
        return [optimizer], [{"scheduler": scheduler, "interval": "step"}]


parser = argparse.ArgumentParser()
parser.add_argument("--epochs", type=int, default=10)
args = parser.parse_args()
lightning.seed_everything(0)

data = np.load(lepton.data_path(default="digits.npz"))
train_set, val_set = random_split(TensorDataset(torch.tensor(data["x"]), torch.tensor(data["y"])), [0.8, 0.2])
model = Classifier()
trainer = lightning.Trainer(
    max_epochs=args.epochs,
    accumulate_grad_batches=2,
    devices=int(os.environ.get("WORLD_SIZE", 1)),
    # With "best", a job's `fit` ends with its result instead of the last round's model.
    callbacks=[lepton.LightningCallback(end_with="best")],
)
trainer.fit(model, DataLoader(train_set, batch_size=16, shuffle=True), DataLoader(val_set, batch_size=64))
# The checkpoints that Lightning saves during `fit` hold this member's model before averaging.
trainer.save_checkpoint("model.ckpt")
