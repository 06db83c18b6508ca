"""The Kaplan-Meier query."""

from typing import Literal

from node.analytics.spec.base_query import BaseQuery
from node.analytics.spec.fields import Name


class KaplanMeier(BaseQuery):
    """Survival curves, and the log-rank test."""

    kind: Literal["km"] = "km"
    time: Name
    event: Name
    by: Name | None = None
    event_level: Name | None = None
    """The level of `event` that is an event; all others are censored. By default, the second of two."""

    @property
    def columns(self) -> tuple[str, ...]:
        return (self.time, self.event) if self.by is None else (self.time, self.event, self.by)

    @property
    def event_column(self) -> str:
        return self.event
