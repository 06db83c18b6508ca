"""The part of a script's draft that makes the job differentially private."""

from typing import Final

from node.learning.spec.privacy import SCRIPT_STEPS

PRIVATE_NOTES: Final = (
    "Validation scores stay at each member, so the job's result is the last round's model.",
    "ε holds only if each example depends on one record, and nothing else in the script depends on the data. For "
    "example, normalize with public constants, never with a scaler that is fitted to a member's rows.",
)


def privacy_lines(epsilon: float | None) -> list[str]:
    """The `[privacy]` table, if the job is private."""
    if epsilon is None:
        return []
    return [
        "\n[privacy]    # differential privacy for each example, over the whole job",
        f"epsilon = {epsilon!r}    # smaller values add more noise",
        "delta = 1e-5    # keep it well below 1 / examples",
        "max_grad_norm = 1.0    # each example's gradient is clipped to this norm",
        f"steps_per_round = {SCRIPT_STEPS}    # each step uses all examples; more steps mean more noise in each",
        "learning_rate_decay = 1.0    # multiplies the optimizer's learning rate in every round",
    ]
