"""Poisoning attacks on federated training. The attackers collude, and know the honest members' updates."""

from collections.abc import Callable
from dataclasses import dataclass

import numpy as np


@dataclass(frozen=True, slots=True)
class Attack:
    """What a malicious member does in each round."""

    forge: Callable[[np.ndarray, np.ndarray], np.ndarray]
    """Maps its own update and the honest updates, one per row, to the update that it sends."""
    flips_labels: bool = False
    """Whether it trains with every 0/1 label inverted."""


ATTACKS = {
    "sign_flip": Attack(lambda own, _honest: -4 * own),
    # Baruch et al., "A Little Is Enough: Circumventing Defenses for Distributed Learning", 2019.
    "alie": Attack(lambda _own, honest: honest.mean(0) - 1.5 * honest.std(0)),
    # Xie et al., "Fall of Empires: Breaking Byzantine-tolerant SGD by Inner Product Manipulation", 2019.
    "inner_product": Attack(lambda _own, honest: -4 * honest.mean(0)),
    "label_flip": Attack(lambda own, _honest: own, flips_labels=True),
}
