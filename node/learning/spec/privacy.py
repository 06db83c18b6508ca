"""The parts of differential privacy that need only the recipe: feature scaling, and the guarantee and its wording."""

from decimal import Context, Decimal

from node.learning.spec.columns import Numeric
from node.learning.spec.job import JobSpec
from node.learning.spec.recipe import Recipe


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
    guarantee = f"ε = {recipe.privacy.epsilon:g}, δ = {recipe.privacy.delta:g} per row"
    return guarantee + ("; ε excludes the starting model" if recipe.is_private_with_start else "")


def delta_warnings(recipe: bytes, rows: int) -> tuple[str, ...]:
    """Warn if the encoded recipe's δ is too large for this many rows."""
    privacy = JobSpec.lenient(recipe).privacy
    if privacy is None or not rows or privacy.delta < 1 / rows:
        return ()
    return (
        f"delta = {privacy.delta:g} is too large for {rows:,} rows: such a guarantee permits revealing whole rows. "
        f"Use a job whose [privacy] delta is well below 1 / rows ({1 / rows:.2g}).",
    )
