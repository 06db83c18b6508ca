"""Keeps a job's recipe within the sizes that the ledger and all members accept."""

from typing import Final

from node.base.messages import Message
from node.learning.spec.job import JobSpec
from node.learning.spec.recipe import Recipe, canonical_json
from node.ledger.contracts.training.types import RECIPE_BYTES_MAX

WIDE_RECIPES_SINCE: Final = 8
_EXPANDED_BYTES_MAX: Final = 48 * 1024
"""What release 0.8.0 can read of a recipe whose defaults are written out, as they are in a model file."""
_ADVICE: Final = "Remove columns or categories, or shorten their names"


def ledger_json(recipe: Recipe) -> bytes:
    """Encode a recipe for a proposal. Its columns lose their defaults if the ledger has no room for them."""
    fields = recipe.model_dump()
    if _ledger_bytes(canonical_json(fields)) > RECIPE_BYTES_MAX:
        fields["columns"] = [column.model_dump(exclude_defaults=True) for column in recipe.columns]
    return canonical_json(fields)


def require_recipe_size(encoded: bytes) -> None:
    """Raise `ValueError` if the ledger would reject this recipe."""
    if (size := _ledger_bytes(encoded)) > RECIPE_BYTES_MAX:
        raise ValueError(f"the recipe has {size:,} bytes; the limit is {RECIPE_BYTES_MAX:,}. {_ADVICE}")


def why_size_too_new(recipe: Recipe, protocol: int) -> str:
    """Why some members of a network at this protocol version may be unable to run the recipe; otherwise empty."""
    if protocol >= WIDE_RECIPES_SINCE or _ledger_bytes(canonical_json(recipe.model_dump())) <= _EXPANDED_BYTES_MAX:
        return ""
    return Message.of(
        "a job with so many columns needs protocol version {needed}, and the network has {protocol}. "
        "{advice}, or run `{lepton network upgrade}`",
        needed=WIDE_RECIPES_SINCE,
        protocol=protocol,
        advice=_ADVICE,
    )


def _ledger_bytes(encoded: bytes) -> int:
    """A source that is named by its digest is removed from the recipe before the proposal."""
    return len(JobSpec.lenient(encoded).for_ledger())
