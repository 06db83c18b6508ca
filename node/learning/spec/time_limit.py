"""A recipe's limit on the training time of a round. See docs/internals/training.md#time-limits."""

from typing import Final, Protocol

from pydantic import Field

from node.base.messages import Message
from node.learning.spec.families import Family
from node.learning.spec.fields import StrictModel
from node.learning.spec.settings import Privacy, Training

TIME_LIMIT_SINCE: Final = 8
"""The protocol version from which all members can read `time_limit`."""
TIME_LIMIT_SETTING: Final = "lepton_time_limit"
"""The key under which a training script's program finds the limit in its `config`."""
SECONDS_MAX: Final = 7 * 24 * 3600


class TimeLimit(StrictModel):
    """Keeps a slow member from setting the pace of every round. See docs/slow-members.md."""

    added = ("steps_min",)
    seconds: float = Field(gt=0, le=SECONDS_MAX)
    """How long a member trains in a round."""
    steps_min: int | None = Field(default=None, ge=1, le=100_000)
    """When the time is up, a member sends what it has trained, but it first completes this many optimizer steps.

    Required for built-in models and programs. A script needs `lepton.batches` or a callback for it. Without it, a round
    closes without a late member once `minimum` members have finished.
    """


class _Recipe(Protocol):
    """What these rules read of a `Recipe`, whose module imports this one."""

    @property
    def time_limit(self) -> TimeLimit | None: ...
    @property
    def privacy(self) -> Privacy | None: ...
    @property
    def training(self) -> Training: ...
    @property
    def family(self) -> Family: ...


def check_time_limit(recipe: _Recipe) -> None:
    """Raise `ValueError` if the recipe has a time limit that doesn't fit its other fields."""
    limit, family = recipe.time_limit, recipe.family
    if limit is None:
        return
    if family.is_exact:
        raise ValueError("time_limit: trees need the complete sums of all participants; remove it")
    if recipe.privacy is not None:
        raise ValueError(
            "time_limit: a private job keeps fixed steps, because its noise doesn't cover how long a row takes to "
            "train on; remove it, or remove [privacy]"
        )
    if limit.steps_min is None:
        if not family.owns_loop:
            raise ValueError("time_limit: set steps_min, the fewest optimizer steps that a slow member contributes")
        return
    if family.owns_loop and not family.is_resident:
        raise ValueError("time_limit: Lepton cannot stop a Flower app between two steps; remove steps_min")
    steps = recipe.training.steps_per_round
    if steps is not None and limit.steps_min >= steps:
        raise ValueError(f"time_limit: steps_min must be less than steps_per_round, which is {steps}")


def why_time_limit_too_new(recipe: _Recipe, protocol: int) -> str:
    """Why members may fail to read a recipe's time limit, if they may."""
    if recipe.time_limit is None or protocol >= TIME_LIMIT_SINCE:
        return ""
    return Message.of(
        "`time_limit` needs protocol version {needed}, but the network has {protocol}. Run `{lepton network upgrade}`",
        needed=TIME_LIMIT_SINCE,
        protocol=protocol,
    )
