"""The JSON documents of studies, their queries and their results."""

from typing import Any, Literal, TypedDict

QueryState = Literal["waiting", "running", "done", "withheld", "refused", "failed", "cancelled"]
"""`waiting` is for approvals. `withheld` means that a disclosure rule blocked the result."""


class StudySite(TypedDict):
    """A data owner's approval of a study."""

    rows: int
    """The rows of the whole data set, never of a cohort. In a private study with a unit, its persons."""
    incomplete: list[str]
    """The columns that have missing values at this site."""
    data_sets: list[str]
    """The registered data sets that it uses; empty for a file."""
    version: int | None
    """The version of that data set in its approval; None for a file. Persons who were excluded since don't count."""
    version_ms: int | None
    """When that version was registered."""
    latest_version: int | None
    """The data set's latest version, to which a refresh moves."""
    latest_version_ms: int | None
    """When the latest version was registered."""


class StudyPrivacy(TypedDict):
    """The guarantee of a private study, and what is left of it. Costs are μ² in millionths."""

    epsilon: float
    delta: float
    unit: str | None
    """The column that identifies a person; None for rows."""
    limit: int
    spent: int
    """The cost of the queries of all its versions, without those that were refunded."""
    epsilon_spent: float
    remaining: int
    """The largest cost that a query can have now. The budgets of the owners' data sets limit it too."""
    remaining_share: float
    """`remaining` as a part of `limit`."""
    units: int
    """The number of rows or persons of the owners that have approved."""


class StudySummary(TypedDict):
    """A study, as `lepton study list` shows it."""

    id: str
    name: str
    purpose: str
    state: str
    """proposed, active, expired, refused, withdrawn or superseded."""
    reason: str
    """Why it was refused or has ended."""
    proposer: str
    proposed_ms: int
    owners: list[str]
    """The data owners that it names."""
    analysts: list[str]
    sites: dict[str, StudySite]
    """The owners that have approved it."""
    awaited: list[str]
    """The owners that have not decided yet."""
    blocked: list[str]
    """In an open study, the data owners and analysts that are suspended or have left the network."""
    paused: bool
    """Whether this member has excluded persons from its data, and must approve the study again to resume it."""
    kinds: list[str]
    """The kinds of query that are approved automatically."""
    quota: int
    used: int
    """The number of queries that count against the quota."""
    expires_ms: int
    amends: str | None
    superseded_by: str | None
    about: dict[str, str]
    """Those of `investigator`, `contact`, `ethics_reference` and `description` that the proposer gave."""
    keep_until: str | None
    """The last day on which members keep its files, such as `2035-12-31`; None if there is no limit."""
    privacy: StudyPrivacy | None
    """None unless the study is private."""
    is_refresh: bool
    """Whether it is an amendment that asks each owner for the latest version of its data set."""
    deferred: list[str]
    """The owners at which a refresh waits for a person."""
    following: bool
    """Whether this member's daemon is about to approve this refresh by itself."""


class QuerySummary(TypedDict):
    """A query of a study."""

    id: str
    study: str
    analyst: str
    proposed_ms: int
    query: dict[str, Any] | None
    """The query's `kind` and its arguments; None if the recipe is invalid."""
    state: QueryState
    reason: str
    """Why it was refused or has failed."""
    stopped_here: bool
    """Whether this member has stopped its part in the query, whatever `state` says."""
    rule: str | None
    """The disclosure rule by which a site left the query after the veto rounds."""
    advice: str
    """What to change after such a veto."""
    awaited: list[str]
    """The members whose approval, or whose part in the current round, it waits for."""
    sites: list[str]
    """The study's data owners, which compute the query."""
    masked: bool
    round: int
    digest: str | None
    """The SHA-256 of the final state, once the ledger has recorded it."""
    decision: str
    """Why the query needs this member's operator to approve or refuse it; empty if it doesn't."""
    cost: int
    """What a query of a private study was charged, μ² in millionths; 0 in other studies."""
    refunded: bool
    """Whether that was given back, because the query ended before it started."""


class StudyComparison(TypedDict):
    """What an amendment changes in one earlier version."""

    study: str
    ended: bool
    """Whether this member refused that version or withdrew from it."""
    changes: list[list[str]]
    """Each change as a label and a text."""


class Study(StudySummary):
    """A study with its plan, and its newest queries first."""

    plan: dict[str, Any] | None
    """The study's columns, cohorts and disclosure rules; None if it is invalid."""
    queries: list[QuerySummary]
    notes: list[str]
    """What this member's operator should know: the notes of its approval, and what stops queries here."""
    allow_without: list[str]
    """The members that let the other owners query their tables without them."""
    comparisons: list[StudyComparison]
    """An amendment's changes. At a data owner, the last are to the newest version that it approved and kept."""
    omitted: list[str]
    """The columns that this member's approval omits. For an amendment that awaits it, those that would stay omitted."""
    changes_only_data: bool
    """Whether it is a refresh that awaits this member, and has exactly the terms of its last approval."""


class StudyReview(TypedDict):
    """What approving a study with some data would do. The review itself publishes nothing."""

    data: str
    """The file, or the data set as `owner/name`."""
    version: int | None
    """The number of the data set's version in the vault; None for a file."""
    choices: dict[str, Any]
    """This member's choices for reading its data, including those that an amendment reuses."""
    rows: int
    incomplete: list[str]
    levels: dict[str, list[str]]
    """What the approval adds to the plan's open columns."""
    notes: list[str]
    problems: list[str]
    """What prevents the approval."""
    vetoes: dict[str, str]
    """The rule by which this site would veto a cohort, by cohort."""


class QueryResult(TypedDict):
    """The final state of a query that is done or withheld."""

    id: str
    digest: str
    """The SHA-256 of `state` in UTF-8, as the ledger recorded it."""
    state: str
    """The final state's file."""
    result: dict[str, Any] | None
    """None if the result is withheld."""
    rule: str | None
    """The disclosure rule that withheld the result."""
    message: str
    """What to change, if the result is withheld."""
    plan: dict[str, Any]
    query: dict[str, Any]
    sites: list[str]
    """With `plan` and `query`, the `Analysis` that the result belongs to."""
    incomplete: list[str]
    """The columns with missing values at any site."""
