"""Reproducible entropy for simulated members."""

import random


class SeededEntropy:
    """Implements `Entropy`."""

    def __init__(self, seed: object) -> None:
        self.bytes = random.Random(str(seed)).randbytes
