"""Names the tensor by which a continued job's model differs from the model that it starts from."""

from typing import Final

from node.base.ml.normalization import BUFFER_SUFFIX, VARIANCE_SUFFIX
from node.base.ml.ports import LearnerError
from node.learning.spec.fields import Shapes

MISFIT_ADVICE: Final = (
    "A continued job cannot change which tensors are trained, or their shapes. To make such a change, export the model "
    "and propose a new job, whose script or program loads the exported weights."
)
_NAME_CHARACTERS_MAX: Final = 200


def first_misfit(starting: Shapes, built: Shapes) -> str:
    """Describe the first tensor that differs; empty if none does."""
    before, now = dict(starting), dict(built)
    for name in sorted(before | now):
        if before.get(name) != now.get(name):
            shown = name.removesuffix(BUFFER_SUFFIX).removesuffix(VARIANCE_SUFFIX)[:_NAME_CHARACTERS_MAX]
            return f"`{shown}` {_described(now.get(name))}, but {_described(before.get(name))} in the starting model"
    return ""


def require_fit(starting: Shapes, built: Shapes) -> None:
    """Raise `LearnerError` unless a model with the tensors `built` can continue from one with `starting`."""
    if misfit := first_misfit(starting, built):
        raise LearnerError(f"The model no longer fits: {misfit}. {MISFIT_ADVICE}")


def _described(shape: tuple[int, ...] | None) -> str:
    return "is absent, frozen or excluded" if shape is None else f"has shape {list(shape)}"
