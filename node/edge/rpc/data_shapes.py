"""The types of the daemon's JSON documents about data sets and their use. See `shapes` for the conventions."""

from typing import Any, NotRequired, TypedDict


class GrantTerms(TypedDict):
    """What a grant allows, within the limits of its agreement. None means no limit."""

    operations: list[str]
    versions: list[int] | None
    until: str | None
    """A date, which is included, or a time."""
    beneficiaries: list[str] | None
    """The members whose jobs, studies and tasks the rows may serve."""
    agreement: str | None
    ruled: list[int] | None
    """For a rule's grant, the versions that the rule has allowed. The owner runs it again for any other."""
    columns: list[str] | None
    """It covers only the versions that have no others. Unless the grant is by signature, only its owner knows them."""


class Request(TypedDict):
    """A request to use another organisation's data set."""

    id: str
    data: str
    requester: str
    purpose: str
    operation: str
    """The widest of `operations`."""
    operations: list[str]
    """Those that were requested."""
    terms: GrantTerms
    """What was granted; until then, what is requested."""
    agreement: str | None
    words: str
    state: str
    """The last decision: waiting, granted, refused, revoked or cancelled."""
    status: str
    """What pages and commands show: one of those, blocked or lapsed; at the owner also unconfirmed."""
    stands: bool
    """Whether the grant is currently valid."""
    unconfirmed: NotRequired[bool]
    """Set at the owner if the grant, or its recipient's keys, wait for confirmation."""
    why_not: str
    why: str
    rule_line: int | None
    """The line of the owner's contract that decided."""
    asked: str
    changed: str
    sealed_versions: list[int]
    deleted: str | None
    """When the recipient stated that it has deleted the rows."""
    fetches: int


class ReviewedVersion(TypedDict):
    """A version of a requested data set that is in its owner's vault."""

    version: int
    label: str
    registered: str
    columns: list[str]
    covered: bool


class GrantReview(TypedDict):
    """What granting a request would allow."""

    request: Request
    terms: GrantTerms
    versions: list[ReviewedVersion]
    effect: str
    warnings: list[str]


class Agreement(TypedDict):
    """An agreement on the use of data."""

    id: str
    title: str
    state: str
    """`in force`, or why it is not."""
    parties: list[str]
    drafter: str
    signed: list[dict[str, str]]
    missing: list[str]
    """The parties that have not signed."""
    recipients: list[str]
    """The only parties that can get access under it. Empty if all can."""
    data: list[str]
    purposes: list[str]
    operations: list[str]
    expires: str
    expires_ms: int
    until: str
    """The expiry as it was typed: the last day, or a time in UTC."""
    versions: dict[str, list[int]]
    """The covered versions, by data set. All versions of the other data sets are covered."""
    beneficiaries: list[str]
    """The only members whose work the rows may serve. Empty for an older agreement, which has no such limit."""
    document: str
    """The salted digest of the outside document that it cites, or empty."""
    conditions: str
    withdrawn: dict[str, str] | None


class DataSet(TypedDict):
    """A registered data set."""

    data: str
    """owner/name."""
    owner: str
    commitment: str
    """The fingerprint of the latest version, which reveals nothing about the rows."""
    registered_ms: int
    version: int
    description: dict[str, Any] | None
    history: list[dict[str, Any]]
    authorized: list[str]
    revoked: list[str]
    shares: list[dict[str, str]]
    access: dict[str, dict[str, int]]
    """For each member, how many of its requests were ever granted (`grants`), and its `fetches`."""


class DataGrant(TypedDict):
    """A granted request for a data set, or an authorization, which the owner gives without a request."""

    id: str
    data: str
    recipient: str
    operation: str
    """`any` for an authorization."""
    purpose: str
    state: str
    """granted, blocked, lapsed, revoked or cancelled; at the owner also unconfirmed."""
    terms: GrantTerms
    releases_rows: bool
    """Whether it allows fetching the data set and its key."""
    sealed_versions: list[int]
    """The versions whose keys were shared with the recipient."""
    deleted: str | None
    """When the recipient stated that it has deleted the rows."""
    fetches: int


class ListedDataSet(DataSet):
    """A registered data set with this member's downloads and grants for it."""

    here: list[Arrival]
    grants: list[DataGrant]
    """Those that this member gave or received."""
    intermediate_of: list[str]
    """This member's data sets towards which it was only a step, such as the join of a fetched match."""


class CatalogColumn(TypedDict):
    """A variable of a registered table. Only a schema gives it a unit, levels, a range or a meaning."""

    name: str
    type: str
    """`boolean`, `integer`, `number`, `text`, `date` or `time`; otherwise the type in the owner's file."""
    unit: str
    levels: list[str]
    least: str | None
    most: str | None
    meaning: str


class CatalogEntry(TypedDict):
    """The latest version of a registered table, as its owner describes it."""

    data: str
    """owner/name."""
    owner: str
    name: str
    version: int
    registered_ms: int
    label: str
    purpose: str
    schema: str | None
    columns: list[CatalogColumn]


class Catalog(TypedDict):
    """The variables of the members' tables."""

    data_sets: list[CatalogEntry]
    """Sorted by owner and name."""
    truncated: list[str]
    """The members that have more matching data sets than fit."""


class Arrival(TypedDict):
    """A download of another member's data set."""

    fetch: str
    """The id of the transaction that recorded the fetch."""
    data: str
    version: int
    basis: str
    operation: str | None
    state: str
    """waiting, fetching, here or stopped."""
    doing: str
    why: str
    """Why it has stopped, or that its grant has ended since it arrived."""
    done: int
    chunks: int
    sources: list[str]
