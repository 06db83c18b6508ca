"""A model for rows of a table. Lepton reads and scales the rows, trains, averages, and computes the figures.

`config` has what the job file says under [recipe.model.config], and from Lepton: `inputs` (features per row), `outputs`
(1, or the number of `classes`), `seed`, and `files` (the paths of further files that the job names).
"""

from typing import Any

from torch import nn


def build_model(config: dict[str, Any]) -> nn.Module:
    """The only function that a program must have."""
    width = config.get("width", 32)
    return nn.Sequential(
        nn.Linear(config["inputs"], width),
        nn.BatchNorm1d(width),
        nn.ReLU(),
        nn.Dropout(config.get("dropout", 0.1)),
        nn.Linear(width, config["outputs"]),
    )


# Optional. Without it: cross-entropy for classes, squared error for numbers.
#
# def loss(model, batch):
#     inputs, targets = batch
#     return nn.functional.smooth_l1_loss(model(inputs).squeeze(1), targets)

# Optional, for images, texts and time series: read the data file here, and return two arrays with an entry for each
# example: the inputs, and the targets (a class's place from 0 on, or a number). The job then names no columns.
#
# def load_data(path, config):
#     found = numpy.load(path)
#     return found["images"], found["labels"]
