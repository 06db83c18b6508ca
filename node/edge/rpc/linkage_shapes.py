"""The options and JSON documents of linkages."""

from typing import Literal, NotRequired, TypedDict

LinkageState = Literal[
    "proposed", "approved", "waiting", "running", "blocked", "exhausted", "failed", "done", "refused", "stopped"
]
"""Only the two members of a linkage see the states from `waiting` to `done`. The others see `approved` instead."""


class LinkageOptions(TypedDict):
    """A member's own choices for a linkage. They go into its permit, and never to the ledger."""

    data_set: str
    """One of its own, as `owner/name`. The latest version is used, unless `@NUMBER` follows."""
    id_columns: list[str]
    """One for each field of the terms."""
    ids_max: int
    """How many ids the other member may test, in all attempts together."""
    name: NotRequired[str]
    """The name of the new data set, if this member gets one."""
    columns: NotRequired[list[str]]
    """The columns that a match keeps."""
    read_as: NotRequired[list[str]]
    repeat_under: NotRequired[str]
    """The id of the agreement until whose end the daemon approves repeats. `ids_max` is then the total of all."""


class LinkageField(TypedDict):
    """One part of the id."""

    label: str
    kind: str
    """`text`, `loose`, `integer` or `date`."""


class LinkageProposal(TypedDict):
    """The terms that a member proposes. All members can read them."""

    partner: str
    purpose: str
    """`count`, `deduplicate` or `match`."""
    fields: list[LinkageField]
    description: str


class LinkageSummary(LinkageProposal):
    """A linkage as this member sees it, without anything that depends on rows."""

    id: str
    proposer: str
    proposed_ms: int
    approved: list[str]
    waiting_for: list[str]
    """The members whose approval it needs."""
    state: LinkageState
    reason: str
    """Why it is in this state, and what to do about it."""
    progress: float | None
    """From 0 to 1 while it runs."""


class LinkageReview(TypedDict):
    """What a member's data would contribute to a linkage."""

    data_set: str
    version: int
    rows: int
    ids: int
    """The distinct ids. The other member learns this number."""
    missing: int
    """The rows without an id."""
    repeated: int
    """The rows whose id is also in an earlier row."""
    notes: list[str]
    shapes: NotRequired[dict[str, str]]
    """For each id column except dates, its most frequent shapes with their numbers of rows."""
    adds_version: NotRequired[bool]
    """Whether an earlier linkage has stored the new data set."""
    repeats_until_ms: NotRequired[int | None]
    """With `repeat_under`, the end of that agreement."""
    peer_ids_before: NotRequired[int | None]
    """The size of the other member's list in the last finished linkage with it."""


class LinkagePermit(TypedDict):
    """What this member has approved."""

    data_set: str
    version: int
    id_columns: list[str]
    name: str
    columns: list[str]
    read_as: list[str]
    ids: int
    """This member's distinct ids."""
    ids_max: int
    ids_tested: int
    """How much of `ids_max` the other member has used."""
    repeat_under: NotRequired[str]
    """The agreement under which repeats are approved in advance, and share `ids_max`; empty if they are not."""


class LinkageResult(TypedDict):
    """What this member has learned."""

    ids: int
    peer_ids: int
    shared: int | None
    """The persons that both have; None for the partner of `count` and `deduplicate`."""
    data_set: str | None
    """The new data set, as `owner/name`; None if there is none, or no row remains."""
    version: int | None
    rows: int | None
    is_outdated: NotRequired[bool]
    """Whether persons were since excluded from the linked version or the new data set. The counts still have them."""


class Linkage(LinkageSummary):
    """A linkage with this member's own part in it."""

    permit: LinkagePermit | None
    result: LinkageResult | None
