"""The JSON documents of `lepton permit`."""

from typing import TypedDict


class PermitSummary(TypedDict):
    """Something that this member's people have allowed, or that the ledger claims they have."""

    id: str
    kind: str
    """grant, agreement, rule, automatic, budget, key, replica, task, proposal, job, study, follow, query, omission,
    program or member."""
    state: str
    """active, unconfirmed, stopped, expired or ended."""
    paused: bool | None
    """Whether it is a study in force that an opt-out has paused. None if an older server doesn't say."""
    title: str
    data: list[str]
    """Data sets as `owner/name`, and files by their path in the member's folder."""
    recipients: list[str]
    blocked: list[str]
    """The recipients that get nothing new under a permit in force. `notes` has the reasons."""
    notes: list[str]
    """Why it waits, or allows less than its terms say."""
    expires_ms: int | None
    epsilon: float | None
    """The limit on privacy spending, at `delta`."""
    spent_epsilon: float | None
    delta: float | None
    unit: str | None
    """The column that identifies a person; None for rows."""
    quota: int | None
    """The number of queries, of which `used` were answered."""
    used: int | None
    person: str
    """Who gave the last approval; empty for the daemon."""
    since_ms: int | None
    reason: str
    """Why it was stopped."""


class PermitChange(TypedDict):
    """An entry in a permit's history."""

    event: str
    """permitted, lowered, stopped or ended."""
    time_ms: int
    person: str
    reason: str
    epsilon: float | None
    """The limit that it has set."""


class PermitRelease(TypedDict):
    """Something that has left this member under a permit, or the privacy cost of a query."""

    what: str
    """A description for people."""
    slot: str
    time_ms: int
    epsilon: float | None
    """That of this release alone. The total is less than the sum."""


class PermitDetails(PermitSummary):
    """A permit with its terms, which may quote the data."""

    terms: dict[str, str]
    requires: list[str]
    """The ids of the permits with which it ends."""
    history: list[PermitChange]
    releases: list[PermitRelease]
    """The last 100 of `release_count`, oldest first."""
    release_count: int
