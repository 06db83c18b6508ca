"""The Kaplan-Meier query."""

from typing import Annotated, Final, Literal, TypeAlias

from pydantic import AfterValidator, Field, StrictBool

from node.analytics.spec.base_query import ColumnQuery, Label
from node.analytics.spec.fields import Name
from node.analytics.spec.plan_columns import MAGNITUDE_MAX

TIMES_MAX: Final = 100
STRATA_MAX: Final = 3
_CENSORED: Final = ("0", "alive", "living", "none", "no", "no event", "event-free", "event free")

ConfType: TypeAlias = Literal["log", "log-log", "plain"]

# Adding zero turns -0.0 into 0.0, so that equal queries have one encoding.
_Times = Annotated[
    tuple[Annotated[float, Field(ge=0, le=MAGNITUDE_MAX)], ...],
    Field(max_length=TIMES_MAX),
    AfterValidator(lambda times: tuple(sorted({time + 0.0 for time in times}))),
]
_Probabilities = Annotated[
    tuple[Annotated[float, Field(gt=0, le=1)], ...],
    Field(max_length=TIMES_MAX),
    AfterValidator(lambda probabilities: tuple(sorted(set(probabilities)))),
]


class KaplanMeier(ColumnQuery):
    """Survival curves, and the log-rank test."""

    column_fields = ("time", "event", "by", "entry", "strata", "weights")
    exact_fields = ("expressions", "entry", "strata", "conf_type", "quantiles", "weights")

    kind: Literal["km"] = "km"
    time: Label
    event: Label
    by: Label | None = None
    event_level: Name | None = None
    """The level of `event` that is an event; all others are censored. By default, the second of two."""
    at: _Times = ()
    """The times at which the report states the curves. They don't affect the result."""
    competing: StrictBool = False
    """Whether each level of `event` but `censor_level` is a cause. `event_level` then selects the one to show."""
    censor_level: Name | None = None
    entry: Label | None = None
    """The time of entry. A row is at risk after it."""
    strata: tuple[Label, ...] = Field(default=(), max_length=STRATA_MAX)
    """The log-rank test compares the groups within each combination of their levels. They don't affect the curves."""
    conf_type: ConfType = "log"
    """The scale on which confidence intervals are symmetric."""
    quantiles: _Probabilities = ()
    """The report states the time by which each of these shares has had the event."""
    weights: Label | None = None
    """The column or expression with each row's weight. A weight of 0 excludes its row."""

    @property
    def excluding_weights(self) -> str | None:
        return self.weights

    @property
    def columns(self) -> tuple[str, ...]:
        return (self.time, self.event, *filter(None, (self.by, self.entry, self.weights)), *self.strata)

    @property
    def event_column(self) -> str:
        return self.event


def names_censoring(level: str) -> bool:
    """Whether a level of competing risks clearly stands for the rows without an event."""
    return level.lower() in _CENSORED or level.lower().startswith("cens")
