"""The server optimizers' formulas in float64, independently of the product."""

from collections.abc import Iterable, Iterator, Mapping
from typing import Any

import numpy as np


def server_steps(name: str, settings: Mapping[str, Any], changes: Iterable[Any]) -> Iterator[Any]:
    """Each round's step, given its average change. Algorithm 2 of Reddi et al., with moments that start at zero."""
    rate, first, second = settings["server_learning_rate"], 0.0, 0.0
    for change in changes:
        if name == "sgd":
            first = settings["momentum"] * first + change
            yield rate * (change + settings["momentum"] * first if settings["nesterov"] else first)
            continue
        first += (1 - settings.get("beta_1", 0)) * (change - first)
        if name == "adagrad":
            second += change**2
        elif name == "yogi":
            second += (1 - settings["beta_2"]) * np.where(second > change**2, -(change**2), change**2)
        else:
            second += (1 - settings["beta_2"]) * (change**2 - second)
        yield rate * first / (second**0.5 + settings["tau"])
