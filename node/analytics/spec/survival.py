"""The Kaplan-Meier query."""

from typing import Annotated, Final, Literal

from pydantic import AfterValidator, Field, StrictBool

from node.analytics.spec.base_query import BaseQuery
from node.analytics.spec.fields import Name
from node.analytics.spec.plan import MAGNITUDE_MAX

TIMES_MAX: Final = 100

# Adding zero turns -0.0 into 0.0, so that equal queries have one encoding.
_Times = Annotated[
    tuple[Annotated[float, Field(ge=0, le=MAGNITUDE_MAX)], ...],
    Field(max_length=TIMES_MAX),
    AfterValidator(lambda times: tuple(sorted({time + 0.0 for time in times}))),
]


class KaplanMeier(BaseQuery):
    """Survival curves, and the log-rank test."""

    kind: Literal["km"] = "km"
    time: Name
    event: Name
    by: Name | None = None
    event_level: Name | None = None
    """The level of `event` that is an event; all others are censored. By default, the second of two."""
    at: _Times = ()
    """The times at which the report states the curves. They don't affect the result."""
    competing: StrictBool = False
    """Whether each level of `event` but `censor_level` is a cause. `event_level` then selects the one to show."""
    censor_level: Name | None = None

    @property
    def columns(self) -> tuple[str, ...]:
        return (self.time, self.event) if self.by is None else (self.time, self.event, self.by)

    @property
    def event_column(self) -> str:
        return self.event
