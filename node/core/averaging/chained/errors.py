"""What interrupts a step of chained sums. `Chain.step` turns both errors into effects."""

from node.base.types import OrgId
from node.core.averaging.chained.types import Cause


class InvalidMessageError(ValueError):
    """No honest peer sends this message."""


class RefusalError(Exception):
    """Going on could reveal this member's values, or cannot lead to an agreed result."""

    def __init__(self, cause: Cause, reason: str, culprit: OrgId | None = None) -> None:
        super().__init__(reason)
        self.cause, self.culprit = cause, culprit
