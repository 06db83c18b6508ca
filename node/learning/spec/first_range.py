"""The range of the first round's updates, in a job that is neither secure nor private. Later ranges adapt."""

import math
from typing import Final

from node.base.limits import EXPONENT_MAX
from node.learning.spec.columns import Numeric
from node.learning.spec.recipe import Recipe

USUAL_EXPONENT: Final = 2
"""The ledger's default, which gives a range of ±4."""
_TARGET_MAX: Final = 255
"""The size of a numeric label that declares no range. More would cost small updates their precision."""


def first_exponent(recipe: Recipe, usual: int) -> int:
    """The range of the first round's updates, in which a model's output may move from zero to the size of its label."""
    if not isinstance(recipe.label, Numeric) or not recipe.has_raw_targets or recipe.label.transform != "none":
        return usual
    largest = _TARGET_MAX if recipe.label.range is None else max(map(abs, recipe.label.range))
    return min(max(usual, math.frexp(largest)[1]), EXPONENT_MAX)
