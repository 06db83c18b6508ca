"""Chooses the model and the training settings of a drafted job."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from node.app.jobs import draft_templates as templates
from node.app.jobs.draft_columns import Input

LOGISTIC_ROWS_MAX: Final = 2_000
"""With more rows, the draft uses an MLP instead of logistic regression."""


@dataclass(frozen=True, slots=True)
class Settings:
    """The model and training settings of a drafted job."""

    rounds: int
    patience: str
    """The TOML line for early stopping, or empty."""
    sections: str
    """The TOML of `[recipe.model]` and `[recipe.training]`."""


def choose_settings(
    label: Input, inputs: Sequence[Input], rows: int | None, *, is_survival: bool, is_private: bool
) -> Settings:
    """The settings for predicting `label` from the included `inputs`. `rows` is None for a schema."""
    # Regression gradients are unbounded, so they need a lower learning rate to avoid diverging.
    is_regression = label.kind == "numeric"
    if is_private:
        return Settings(15, "", templates.PRIVATE_LOGISTIC.format(rate=0.05 if is_regression else 0.4))
    if is_survival:
        return Settings(20, templates.PATIENCE, templates.COX)
    if rows is None or rows <= LOGISTIC_ROWS_MAX:
        return Settings(20, templates.PATIENCE, templates.LOGISTIC.format(rate=0.01 if is_regression else 0.1))
    return Settings(20, templates.PATIENCE, templates.MLP)
