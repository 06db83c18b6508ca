"""The scaling of a numeric label, which `features` chooses and `datasets` applies to a program's examples."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class TargetScaling:
    """Standardizes regression targets, and clips them to [low, high]."""

    mean: float
    scale: float
    low: float
    high: float
