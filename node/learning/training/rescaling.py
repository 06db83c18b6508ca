"""Moves an MLP from the shared feature scaling to a member's own, so that fine-tuning can resolve finer detail."""

from typing import Final

import numpy as np
import torch

from node.base.buffers.views import Buffer
from node.learning.data.features import features_of
from node.learning.data.rows import Rows
from node.learning.spec.columns import Numeric
from node.learning.spec.models import Perceptron
from node.learning.spec.preprocessing import Preprocessing, Standardization
from node.learning.spec.statistics import SPREAD_MIN
from node.learning.training.flat_vector import dump
from node.learning.training.model import load
from node.learning.training.network import Network

NARROW_FRACTION: Final = 0.5
"""A column is rescaled if the member's standard deviation is below this fraction of the shared scale."""
ROWS_MIN: Final = 200
ROWS_MAX: Final = 8192
INPUTS_MAX: Final = 4096
"""Limit on the first layer's inputs. The fit takes cubic time in them."""
RIDGE: Final = 1e-2


def rescaled(preprocessing: Preprocessing, parameters: Buffer, rows: Rows) -> tuple[Preprocessing, Buffer]:
    """Return a model with the member's scaling for its narrow columns, and nearly the same predictions on `rows`.

    The first layer is refitted to its old outputs by ridge regression. Models other than MLPs are returned unchanged.
    """
    narrow = _narrow_columns(preprocessing, rows) if isinstance(preprocessing.recipe.model, Perceptron) else {}
    if not narrow:
        return preprocessing, parameters
    network = load(preprocessing, parameters).cpu().eval()
    assert isinstance(network, Network), "an MLP is built in"
    layer = network.get_submodule("layers.0")
    weight, bias = layer.get_parameter("weight"), layer.get_parameter("bias")
    if weight.shape[1] > INPUTS_MAX:
        return preprocessing, parameters
    local = preprocessing.model_copy(update={"numeric": preprocessing.numeric | narrow})
    sample = rows.part(np.random.default_rng(0).permutation(rows.count)[:ROWS_MAX])
    old, new = (torch.as_tensor(features_of(scaling, sample)) for scaling in (preprocessing, local))
    if network.embedding is not None:
        old, new = network.embedding(old), network.embedding(new)
    old, new = old.double(), new.double()
    with torch.no_grad():
        # Fit the change of the weights, so that those of inputs which these rows never activate stay as they are.
        design = torch.cat([new, torch.ones(len(new), 1)], 1)
        gram = design.T @ design + RIDGE * torch.eye(design.shape[1])
        change = torch.linalg.solve(gram, design.T @ (old - new) @ weight.double().T).float()
        weight.add_(change[:-1].T)
        bias.add_(change[-1])
    return local, dump(local, network)


def _narrow_columns(preprocessing: Preprocessing, rows: Rows) -> dict[str, Standardization]:
    narrow = {}
    for column in preprocessing.recipe.inputs:
        if isinstance(column, Numeric):
            values = rows.numeric[column.name]
            values = values[~np.isnan(values)]
            limit = NARROW_FRACTION * preprocessing.numeric[column.name].scale
            if len(values) >= ROWS_MIN and SPREAD_MIN <= (scale := float(values.std())) < limit:
                narrow[column.name] = Standardization(mean=float(values.mean()), scale=scale)
    return narrow
