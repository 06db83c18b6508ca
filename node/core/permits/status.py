"""What the gate is told about the data behind a use."""

import enum
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final


class Condition(enum.Enum):
    """Whether a version of a data set may be used."""

    USABLE = enum.auto()
    DELETED = enum.auto()
    RETIRED = enum.auto()
    """It may have persons who have opted out. That is final."""
    PAUSED = enum.auto()
    """It or a source may have lost an opt-out, as after a restore."""
    FORBIDDEN = enum.auto()
    """A source's budget or grant rules out the use, or its sources are unknown."""
    ENDED = enum.auto()
    """It or a source was fetched under a grant that has ended."""


@dataclass(frozen=True, slots=True)
class DataStatus:
    """A condition with its cause."""

    condition: Condition
    reason: str = ""
    """Only for this member's people, because it may name a source. Peers get the gate's `Refusal`."""

    @property
    def is_usable(self) -> bool:
        return self.condition is Condition.USABLE

    @property
    def is_retired(self) -> bool:
        return self.condition is Condition.RETIRED


USABLE: Final = DataStatus(Condition.USABLE)
"""Also the status of a use that needs no rows."""


def all_of(statuses: Iterable[DataStatus]) -> DataStatus:
    """The status of a use that needs all of these versions."""
    return next((status for status in statuses if not status.is_usable), USABLE)


def any_of(statuses: Iterable[DataStatus]) -> DataStatus:
    """The status of a use for which one of these versions is enough. If none is usable, it is the first one's."""
    unusable = []
    for status in statuses:
        if status.is_usable:
            return status
        unusable.append(status)
    return all_of(unusable)
