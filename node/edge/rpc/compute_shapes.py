"""The types of the daemon's JSON documents about tasks, offers and leases. See `shapes` for the conventions."""

from typing import Any, TypedDict


class LedgerTask(TypedDict):
    """A task as the ledger records it."""

    id: str
    name: str
    owner: str
    state: str
    why: str
    """Why it was stopped."""
    stopped_here: bool
    """Whether this member has stopped its part in the task, whatever `state` says."""
    proposed: str
    program: str
    inputs: str
    data: list[str]
    purpose: str
    items: int
    taken: int
    accepted: int
    item_ms: int
    runners: dict[str, int]
    """How many items of each member were accepted."""
    left_out: dict[str, str]
    """The excluded members, with the reasons."""


class TaskProgress(TypedDict):
    """How many of a task's items have succeeded or failed."""

    finished: int
    total: int
    runners: dict[str, int]
    """How many of the finished items each member ran."""


class Task(LedgerTask):
    """A task with its local outcome."""

    error: str | None
    """As in `TaskResult`. Only the task's owner knows it."""
    collected: TaskProgress | None
    """The counts of the result, which only the task's owner has. Unlike the ledger's, they include the items that
    were fetched after a stop, and those of a retry's earlier tasks."""
    is_purged: bool
    """Whether this member has deleted its inputs and results. Its `error` is then unknown."""


class ItemFailure(TypedDict):
    """A task item that failed."""

    item: int
    runner: str
    why: str


class ItemLog(TypedDict):
    """One run of a task's item."""

    item: int
    runner: str
    seconds: float
    failure: str | None
    log: str
    """The end of what the item printed, and its traceback. It is untrusted text: escape it before you display it."""


class TaskResult(TypedDict):
    """The result of one of this member's tasks."""

    task: str
    name: str
    state: str
    why: str
    value: Any
    """The return value of the program's `combine`."""
    combining_failed: str | None
    items: dict[str, int]
    """The number of items in total (`all`) and that returned a value (`done`)."""
    failures: list[ItemFailure]
    runners: dict[str, int]
    left_out: dict[str, str]
    failed: int
    """The number of failed items."""
    error: str | None
    """None only if every item gave a value and `combine` succeeded."""
    unreproducible: bool
    """Whether an item gave different results when the owner repeated it, so that it could not be verified."""
    verified: dict[str, int]
    """For each lender whose values are in the result, how many of its items gave the same when they ran again here."""
    rejected: list[str]
    """The members whose results were rejected. `left_out` has the reasons."""
    unverified_files: list[str]
    """The output files that differed in those items, because the task exempts them or they differ on each run."""
    warnings: list[str]
    """What was rejected or not verified, in sentences."""


class Submission(TypedDict):
    """A remote user's task that waits for an approver."""

    id: str
    user: str
    name: str
    since_ms: int
    program: str
    """The SHA-256 of `source`."""
    source: str
    data: list[str]
    """All data sets that it names."""
    own_data: list[str]
    """Those of this member."""
    purpose: str
    config: str
    """As JSON; empty without `own_data`, because only the program is approved then."""
    files: dict[str, str]
    """The SHA-256 of each upload, by name."""
    versions: dict[str, int]
    """The version of each of `own_data` that an approval covers."""
    fingerprints: dict[str, str]
    """The fingerprints of those versions."""
    texts: dict[str, str]
    """With `own_data`, the uploads that are plain text, by name, up to 1 MiB in all."""


class Amount(TypedDict):
    """An amount of compute resources."""

    cpu: int
    memory_mb: int
    gpu: int
    storage_mb: int


class LedgerOffer(TypedDict):
    """The resources that a member offers, as the ledger records them."""

    org: str
    total: Amount
    free: Amount
    most: Amount
    """The limit for a single lease."""
    per_member: Amount | None
    """The limit for all leases of one member together."""
    length_ms_max: int
    orgs: list[str]
    """The eligible members; empty for all."""
    from_minute: int
    until_minute: int
    """With `from_minute`, the daily hours of the offer, in minutes after midnight UTC."""
    open_now: bool
    why_not: str | None
    """Why this member cannot lease from the offer now."""
    is_possible: bool
    """Whether the offer's terms admit this member at all."""
    bandwidth_mbit_s: dict[str, int]
    """`total`, `free` and `most` (per lease); zeros if the offer has no bandwidth."""


class Offer(LedgerOffer):
    """An offer with the state of the connection to its provider."""

    stale: bool
    """Whether the provider is disconnected."""


class LeaseLoad(TypedDict):
    """What the items in a lease use now, as its provider reports it."""

    cores: float
    memory_mb: int


class Lease(Amount):
    """Resources that a provider has reserved for a holder until a deadline."""

    id: str
    holder: str
    provider: str | None
    until: str
    until_ms: int
    bandwidth_mbit_s: int
    """0 if the lease reserves none."""
    ended_because: str
    in_use: LeaseLoad | None
    """Only for the holder, if it has asked for a measurement and the provider has answered."""


class Application(Lease):
    """A lease that no provider has granted yet."""

    why_not: dict[str, str | None]
    """Each provider's reason for not granting it now."""
    possible: list[str]
    """The providers whose offers allow it, so that waiting for them can help."""


class Account(TypedDict):
    """An estimate of the work that a member has provided and consumed, in core-milliseconds."""

    gave: int
    used: int
    balance: int


class LedgerLending(TypedDict):
    """`Lending` as the ledger records it, without the state of connections."""

    offers: list[LedgerOffer]
    leases: list[Lease]
    waiting: list[Application]
    accounts: dict[str, Account]


class Lending(TypedDict):
    """The network's offers, leases and accounts."""

    offers: list[Offer]
    leases: list[Lease]
    waiting: list[Application]
    accounts: dict[str, Account]
