"""Keeps the drafts of jobs and studies in memory, so that each has an address and outlasts a mistake in its form."""

import asyncio
import secrets
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, Literal

from node.api import InvalidArgument
from node.web.permissions import User
from node.web.sessions import keeps_rights

USER_DRAFTS_MAX: Final = 8
"""Beyond this, the draft that a user has left unchanged for longest is deleted."""
KEPT_S: Final = 12 * 3_600.0
"""How long a draft is kept after its last change."""

Kind = Literal["jobs", "studies"]


@dataclass(frozen=True, slots=True)
class Draft:
    """What a user has entered for a new job or study, and what was drafted from it."""

    user: User
    """With the rights that its data needed."""
    source: str
    """The table's name, for display."""
    upload: str
    """The token of the table, unless that is `stored`."""
    stored: str
    names: Sequence[str]
    """The columns that can be the label."""
    participants: Sequence[str]
    notes: Sequence[str] = ()
    """About the choice of those columns, such as the workbook's other sheets."""
    token: str = field(default_factory=lambda: secrets.token_urlsafe(16))
    choices: Mapping[str, Any] = field(default_factory=dict)
    """The worker's arguments, as they were last entered."""
    drafted: Mapping[str, Any] = field(default_factory=dict)
    """The worker's last reply, with the `choices` that it had. Empty until there is one."""
    text: str = ""
    """The job file, with the user's edits."""
    without: Sequence[str] = ()
    """The inputs to leave out."""
    error: str = ""
    """Why the last submission had no effect."""
    kind: Kind = "jobs"
    terms: Mapping[str, Any] = field(default_factory=dict)
    """A study's entries that need no new draft, such as its name."""

    @property
    def is_edited(self) -> bool:
        """Whether the user has changed the job file."""
        return bool(self.drafted) and self.text != self.drafted["text"]

    @property
    def is_current(self) -> bool:
        """Whether the job file was drafted with the latest choices."""
        return self.drafted.get("choices") == self.choices

    @property
    def address(self) -> str:
        """The page of the furthest step that the draft has reached."""
        step = "review" if self.drafted or self.kind == "studies" else "label"
        return f"/{self.kind}/new/{self.token}/{step}"


class Drafts:
    """The drafts of one dashboard. Each belongs to the user who began it."""

    def __init__(self) -> None:
        self._kept: dict[str, tuple[Draft, asyncio.TimerHandle]] = {}

    def get(self, user: User, token: str, kind: Kind = "jobs") -> Draft:
        """The user's draft with this token. Raises `InvalidArgument` if it is gone, or the user has lost a right."""
        draft, _ = self._kept.get(token, (None, None))
        if draft is None or (draft.user.name, draft.kind) != (user.name, kind) or not keeps_rights(draft.user, user):
            raise InvalidArgument("This draft has been proposed, or has expired.")
        return draft

    def keep(self, draft: Draft) -> None:
        """Add a draft, or replace its earlier state."""
        self.remove(draft.token)
        self._kept[draft.token] = draft, asyncio.get_running_loop().call_later(KEPT_S, self.remove, draft.token)
        own = [token for token, (other, _) in self._kept.items() if other.user.name == draft.user.name]
        for token in own[:-USER_DRAFTS_MAX]:
            self.remove(token)

    def remove(self, token: str) -> None:
        """Delete a draft, if it exists."""
        if token in self._kept:
            _, expiry = self._kept.pop(token)
            expiry.cancel()
