"""The parts of differential privacy that need only the recipe: feature scaling, and the guarantee and its wording."""

from collections.abc import Sequence
from decimal import Context, Decimal
from typing import Final

from node.base.limits import GROUP_IDS
from node.base.messages import Message
from node.base.read_hints import CELLWISE
from node.learning.spec.columns import Numeric
from node.learning.spec.job import JobSpec
from node.learning.spec.recipe import Recipe

SCRIPT_STEPS: Final = 5
"""A private script's steps per round in a draft, and outside a job."""
PRIVACY_SETTING: Final = "lepton_privacy"
"""The key in a script's `config` for the job's `Privacy`, or None. Lepton sets it, whatever the recipe has there."""
GRADIENTS_CLIPPED_CODE: Final = "private-gradients-clipped"
"""The code of the note with a private round's share of clipped gradients."""
WEIGHTS_CLIPPED_CODE: Final = "private-weights-clipped"
"""The code of the warning that replaces that note if clipping cancels weights."""


def hints_for_job(recipe: Recipe, read_as: Sequence[str]) -> tuple[str, ...]:
    """The owner's hints, with `CELLWISE` if the job is private. Otherwise one row could change how all are read."""
    if recipe.privacy is not None and recipe.columns and CELLWISE not in read_as:
        return (*read_as, CELLWISE)
    return tuple(read_as)


def public_scale(column: Numeric) -> tuple[float, float]:
    """Return the midpoint of the column's declared range and a quarter of its width, after the column's transform."""
    assert column.range is not None, "private recipes declare every range"
    low, high = map(_signed_log, column.range) if column.transform == "signed_log" else column.range
    return (low + high) / 2, (high - low) / 4


def _signed_log(value: float) -> float:
    # Every member must get the same bits, and the C library's logarithm rounds differently across machines.
    context = Context(prec=40)
    return float(context.ln(context.add(Decimal(abs(value)), 1))) * (-1 if value < 0 else 1)


def describe_privacy(recipe: Recipe) -> str | None:
    """State the job's guarantee for reports on the job or its model, or return None if it is not private."""
    if recipe.privacy is None:
        return None
    guarantee = f"ε = {recipe.privacy.epsilon:g}, δ = {recipe.privacy.delta:g} per {describe_unit(recipe.privacy.unit)}"
    return guarantee + ("; ε excludes the starting model" if recipe.is_private_with_start else "")


def describe_unit(unit: str | None) -> str:
    """Name what the guarantee protects, to follow the word "per"."""
    if unit is None:
        return Message.of("row")
    if unit == GROUP_IDS:
        return Message.of("group (as the program's {function} defines it)", function=GROUP_IDS)
    return Message.of("person ({unit})", unit=unit)


def count_heading(unit: str | None, *, is_private: bool, holds_out: bool) -> str:
    """What a member's published count is. A private job's includes what is held out, to keep the split secret."""
    return f"{counted_noun(unit)} incl. held-out" if is_private and holds_out else f"training {counted_noun(unit)}"


def counted_noun(unit: str | None) -> str:
    """The plural for what a job's published count counts."""
    return "rows" if unit is None else "groups" if unit == GROUP_IDS else "persons"


def delta_warnings(recipe: bytes, count: int) -> tuple[str, ...]:
    """Warn if the encoded recipe's δ is too large for this many rows or, with a `unit`, persons."""
    privacy = JobSpec.lenient(recipe).privacy
    if privacy is None or not count or privacy.delta < 1 / count:
        return ()
    noun = counted_noun(privacy.unit)
    whole = "whole rows" if privacy.unit is None else f"all the rows of some {noun}"
    finding = Message.finding(
        "delta-too-large",
        "delta = {delta:g} is too large for {count:,} {noun}: such a guarantee permits revealing {whole}. Use a job "
        "whose [privacy] delta is well below 1 / {noun} ({limit:.2g}).",
        delta=privacy.delta,
        count=count,
        noun=noun,
        whole=whole,
        limit=1 / count,
    )
    return (finding,)
