"""Checks that the ledger and all members accept the size of a job's recipe."""

from typing import Final

from node.learning.spec.job import JobSpec
from node.learning.spec.recipe import Recipe, canonical_json
from node.ledger.contracts.training.types import RECIPE_BYTES_MAX

WIDE_RECIPES_SINCE: Final = 8
_EXPANDED_BYTES_MAX: Final = 48 * 1024
"""What release 0.8.0 can read of a recipe whose defaults are written out, as they are in a model file."""
_ADVICE: Final = "Remove columns or categories, or shorten their names"


def require_recipe_size(encoded: bytes) -> None:
    """Raise `ValueError` if the ledger would reject this recipe."""
    # A source that is named by its digest is removed from the recipe before the proposal.
    if (size := len(JobSpec.lenient(encoded).for_ledger())) > RECIPE_BYTES_MAX:
        raise ValueError(f"the recipe has {size:,} bytes; the limit is {RECIPE_BYTES_MAX:,}. {_ADVICE}")


def why_size_too_new(recipe: Recipe, protocol: int) -> str:
    """Why some members of a network at this protocol version may be unable to run the recipe; otherwise empty."""
    if protocol >= WIDE_RECIPES_SINCE or len(canonical_json(recipe.model_dump())) <= _EXPANDED_BYTES_MAX:
        return ""
    return (
        f"a job with so many columns needs protocol version {WIDE_RECIPES_SINCE}, and the network has {protocol}. "
        f"{_ADVICE}, or run `lepton network upgrade`"
    )
