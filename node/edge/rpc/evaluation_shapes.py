"""The JSON of a job that evaluates a finished model."""

from typing import Any, TypedDict


class MeanScore(TypedDict):
    """One metric over the participants at which it is defined."""

    mean: float | None
    """The mean of their scores, weighted by their examples; None if it is defined nowhere."""
    examples: int


class JobEvaluation(TypedDict):
    """What an evaluation scores, and its result."""

    model: str | None
    """The SHA-256 of the model's file."""
    job: str | None
    """The job that trained the model, according to the proposer."""
    trainers: list[str]
    """The participants that also took part in that job."""
    metrics: list[str]
    mean_scores: dict[str, MeanScore] | None
    """By metric, once the job is done. Only its participants and its proposer have them."""
    can_fetch: bool
    """Whether this member may fetch the scores, but doesn't have them yet."""
    here: dict[str, Any] | None
    """All metrics on this member's own examples."""
