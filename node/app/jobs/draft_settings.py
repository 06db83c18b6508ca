"""Chooses a drafted job's model and training settings from the size of the table and the kind of label."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final, Literal

from node.app.jobs import draft_templates as templates

LOGISTIC_ROWS_MAX: Final = 2_000
"""With more rows, the draft uses an MLP instead of logistic regression."""

Task = Literal["classification", "regression", "survival"]


@dataclass(frozen=True, slots=True)
class Settings:
    """The part of a job file that says how to train."""

    rounds: int
    text: str
    """The `[recipe.model]` and `[recipe.training]` tables."""


def choose_settings(task: Task, rows: int | None, kinds: Sequence[str], *, is_private: bool) -> Settings:
    """Choose settings for a member's `rows` (None if unknown) and the kinds of the job's input columns."""
    if task == "survival":
        return Settings(20, templates.COX)
    # Regression gradients are unbounded, so they need a lower learning rate to avoid diverging.
    if is_private:
        return Settings(15, templates.PRIVATE_LOGISTIC.format(rate=0.05 if task == "regression" else 0.4))
    if rows is None or rows <= LOGISTIC_ROWS_MAX:
        return Settings(20, templates.LOGISTIC.format(rate=0.01 if task == "regression" else 0.1))
    return Settings(20, templates.MLP)
