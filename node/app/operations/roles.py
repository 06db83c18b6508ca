"""The roles of a member's users, and the rules that give them an operation. See docs/people.md."""

from dataclasses import dataclass
from typing import Final, Literal, get_args

Role = Literal["viewer", "auditor", "analyst", "approver", "admin"]
"""A `viewer` has the rights of a read-only link."""
ROLES: Final[tuple[Role, ...]] = get_args(Role)
Subject = Literal["study", "query", "job", "model", "task"]


@dataclass(frozen=True, slots=True)
class Rule:
    """Who may perform an operation, besides admins."""

    roles: tuple[Role, ...] = ()
    assigned: Subject | None = None
    """Analysts may too, if they are assigned to what the argument of this name refers to."""


@dataclass(frozen=True, slots=True)
class Needs:
    """In `Annotated`, marks an argument that a user may set only if it may also perform this operation."""

    operation: str


EVERYONE: Final = Rule(ROLES)
ADMIN: Final = Rule()
ANALYST: Final = Rule(("analyst",))
APPROVER: Final = Rule(("approver",))
