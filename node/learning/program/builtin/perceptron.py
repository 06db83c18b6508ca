"""An MLP for tabular data. Lepton handles preprocessing, the training loop, aggregation and metrics.

`config` contains the job file's [recipe.model.config] settings, plus:

    inputs   number of features per row
    outputs  number of classes, or 1 for a 0/1 or numeric label
    classes  class names, in the order of the outputs
    seed     the job's random seed
    files    path of each extra file that the job lists, by name
"""

from typing import Any

from torch import nn


def build_model(config: dict[str, Any]) -> nn.Module:
    """Build the model. This is the only required function."""
    width = config.get("width", 32)
    return nn.Sequential(
        nn.Linear(config["inputs"], width),
        nn.BatchNorm1d(width),
        nn.ReLU(),
        nn.Dropout(config.get("dropout", 0.1)),
        nn.Linear(width, config["outputs"]),
    )


# Optional: a custom loss. The default is cross-entropy for classification and mean squared error for regression.
#
# def loss(model, batch):
#     inputs, targets = batch
#     return nn.functional.smooth_l1_loss(model(inputs).squeeze(1), targets)

# Optional: a custom data loader, for images, text or time series. Return two arrays of equal length: the inputs, and
# the targets (class indices from 0, or regression values). The job must then declare no columns.
#
# def load_data(path, config):
#     arrays = numpy.load(path)
#     return arrays["images"], arrays["labels"]
