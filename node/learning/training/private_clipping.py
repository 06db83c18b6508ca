"""Clips the gradients of a private job, and measures how many it clipped.

A gradient that has been multiplied by the weight w is clipped to the norm C · min(w, 1). For w ≤ 1, that is the same as
clipping to C first and weighting afterwards, so the weight keeps its effect. No weight can raise the limit above C.
"""

from typing import Final

import torch

from node.base.messages import Message
from node.learning.spec.privacy import GRADIENTS_CLIPPED_CODE, WEIGHTS_CLIPPED_CODE

CLIPPED_NORM_SHARE_MAX: Final = 0.5
"""Weights count as lost if the clipped gradients have more than this share of the sum of all norms.

Their number would be a poor test, because a rare class with a large weight may be all that is clipped.
"""


def clip_factors(norms: torch.Tensor, norm_max: float, weights: torch.Tensor | None = None) -> torch.Tensor:
    """Return what each gradient must be multiplied by. The `norms` are finite, and include the `weights`."""
    limits = torch.full_like(norms, norm_max)
    if weights is not None:
        limits *= weights.nan_to_num(0).clamp(0, 1)
    return torch.where(norms > limits, limits / norms, 1.0)


class Clipper:
    """Clips one round's gradients. Its measurement has no noise, so only the member's own operator may learn of it."""

    def __init__(self, norm_max: float, count: int, noun: str = "examples") -> None:
        """`count` is the number of gradients in the whole round, without those of held-out or unlabelled rows."""
        self._norm_max = norm_max
        self._count = max(count, 1)
        self._noun = noun
        self._clipped = 0
        self._clipped_norms = 0.0
        self._all_norms = 0.0

    def factors(self, gradients: torch.Tensor, weights: torch.Tensor | None = None) -> torch.Tensor:
        """Return `clip_factors` for gradients of shape (rows, values), and count those that they shorten."""
        norms = torch.linalg.vector_norm(gradients, dim=1)
        factors = clip_factors(norms, self._norm_max, weights)
        is_clipped = factors < 1
        self._clipped += int(is_clipped.sum())
        self._clipped_norms += float((norms * is_clipped).sum())
        self._all_norms += float(norms.sum())
        return factors

    def report(self, remedy: str | None) -> str:
        """State the share of clipped gradients. `remedy` is given if the job has weights that apply before clipping.

        DP-SGD often works best with most gradients clipped, so without such weights this is only a note.
        """
        clipped = Message.of(
            "private training clipped {share} of the {noun}' gradients to max_grad_norm = {norm}",
            share=f"{self._clipped / self._count:.0%}",
            noun=self._noun,
            norm=f"{self._norm_max:g}",
        )
        if remedy is None or self._clipped_norms <= CLIPPED_NORM_SHARE_MAX * self._all_norms:
            return Message.note(
                GRADIENTS_CLIPPED_CODE,
                "{clipped}. A high share is normal, but a clipped gradient loses any weight that the loss gave it.",
                clipped=clipped,
            )
        return Message.finding(
            WEIGHTS_CLIPPED_CODE,
            "{clipped}, which cancels their weights. {remedy} Or raise max_grad_norm, which adds noise.",
            clipped=clipped,
            remedy=remedy,
        )
