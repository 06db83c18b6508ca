"""What a job's terms fix about one round. This module must not import torch."""

from dataclasses import dataclass
from typing import Final

from node.base.ml.accounting import noise_multiplier
from node.base.ml.ports import LearnerError
from node.learning.spec.recipe import Recipe
from node.learning.spec.split_rule import HOLDOUT_DIVISOR

CHUNK_ROWS_MAX: Final = 4096


@dataclass(frozen=True, slots=True)
class NoisyRound:
    """The steps and the noise of a private round. They depend on the rows only through their public count."""

    steps: int
    max_grad_norm: float
    deviation: float
    """The standard deviation of the noise in each step's sum."""
    divisor: float
    """Turns that sum into a mean."""
    chunk_rows_max: int = CHUNK_ROWS_MAX

    @classmethod
    def of(cls, recipe: Recipe, training_round: int, steps: int, count: int, *, add_noise: bool) -> NoisyRound:
        """`count` is the published number of rows or persons. Raises `LearnerError` beyond the job's rounds."""
        privacy = recipe.privacy
        assert privacy is not None, "the job is private"
        if not 1 <= training_round <= privacy.rounds:
            raise LearnerError(
                f"Refusing to train round {training_round}: the job's privacy guarantee covers rounds 1 to "
                f"{privacy.rounds}. Propose a new job for more rounds."
            )
        multiplier = noise_multiplier(privacy.cost, privacy.rounds * steps) if add_noise else 0.0
        # The actual number of training rows or persons depends on the data, so divide by its expectation.
        divisor = count * (1 - 1 / HOLDOUT_DIVISOR if recipe.held_out else 1)
        chunk_rows_max = recipe.training.batch_rows or CHUNK_ROWS_MAX
        return cls(steps, privacy.max_grad_norm, privacy.max_grad_norm * multiplier, divisor, chunk_rows_max)


def scheduled_round(recipe: Recipe, training_round: int) -> int:
    """Return the round number, including those of an earlier job whose schedule this one resumes."""
    return training_round + (0 if recipe.start is None else recipe.start.rounds_before)
