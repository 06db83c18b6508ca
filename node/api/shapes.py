"""The JSON documents that a member answers with, as the command line prints them with `--json`.

Times are texts in UTC, ids and keys hexadecimal. A document may have more fields than are named here.
"""

from typing import Any, TypedDict


class Peer(TypedDict):
    """Another member as this one sees it."""

    org: str
    connected: bool
    height: int | None


class Status(TypedDict):
    """The state of a member's daemon."""

    org: str
    network: str
    chain: str
    height: int
    head_digest: str
    head_time_ms: int
    state_root: str
    protocol: int
    """The ledger's protocol version."""
    failures: dict[str, str]
    """The last unexpected error of each part of the daemon that had one, such as training."""
    round: int
    pending: int
    """Transactions that wait for a block."""
    job: str | None
    """The training job that this member takes part in now."""
    training_round: int | None
    phase: str | None
    loss: float | None
    progress: dict[str, str]
    """What each member is doing for the training round."""
    trouble: str | None
    """Why this member cannot train on the job `worked_on`."""
    failing_jobs: dict[str, str]
    """By job id, why this member cannot train in a running job."""
    notes: list[str]
    worked_on: str | None
    peers: list[Peer]
    silent_until: int | None
    silent_because: str | None
    unfit_because: str | None
    halt_at: int | None
    halted: bool
    machines: dict[str, int]
    """What the member's own tasks and leases may use of its machines."""
    load: dict[str, Any] | None
    """What this machine and each lease on it take now; None before the first look."""
    agreement: dict[str, Any] | None
    """How far the members are with the next block; None before the first step."""
    refused: dict[str, int]
    """Refused and ended connections since the start, by kind."""
    listening: int
    keys: dict[str, list[str]]
    """The public keys whose private keys the daemon has opened, newest first."""
    warnings: list[str]
    """What the operator should do about the member's keys."""
    uptime_s: float
    memory_mb: float
    open_files: int
    tasks: int
    calls: int
    pid: int
    version: str


class Figures(TypedDict):
    """How good a training round's model is on held-out rows."""

    training_round: int
    is_complete: bool
    """Whether no member may report on this model any more."""
    together: float | None
    """The members' mean, weighted by their rows."""
    members: dict[str, float]
    here: dict[str, Any] | None
    """This member's own figures in full; nobody else sees them."""


class JobSummary(TypedDict):
    """A training job as the list has it."""

    id: str
    name: str
    purpose: str
    state: str
    """proposed, preparing, training, done, or why it ended."""
    reason: str
    proposer: str
    rounds: int
    patience: int | None
    minimum: int
    deadline_ms: int
    weight_cap: float
    participants: list[str]
    approved: list[str]
    rows: dict[str, int]
    """The count of training rows of each member that approved."""
    weights: dict[str, int]
    training_round: int
    phase: str | None
    cohort: list[str]
    awaited: list[str]
    """The members whose part of the current phase is missing."""
    upgrade_helps: bool
    """Whether the job would continue without them after a protocol upgrade."""
    contributors: list[str]
    absent: list[str]
    left_out: dict[str, str]
    """Members that take no part any more, and why."""
    used: dict[str, list[dict[str, Any]]]
    """The registered data sets that each member trains on."""
    model: str | None
    """The SHA-256 of the best model's file."""
    model_round: int | None
    model_path: str | None
    """Where that file is on this machine; None if it is not here."""


class Job(JobSummary):
    """A training job with its recipe and its figures."""

    notes: list[str]
    """Remarks on this member's own rows; nobody else sees them."""
    unused_rounds: list[int]
    """Of the newest 200 training rounds, those that closed without this participant's rows."""
    figures: list[Figures]
    recipe: dict[str, Any] | None


class ModelVersion(TypedDict):
    """The model of one training round."""

    training_round: int
    model: str
    is_result: bool
    together: float | None
    members: dict[str, float]
    here: dict[str, Any] | None
    contributors: dict[str, dict[str, Any]]
    path: str | None


class Request(TypedDict):
    """A request to use another organisation's data set."""

    id: str
    data: str
    requester: str
    purpose: str
    operation: str
    agreement: str | None
    words: str
    state: str
    """waiting, granted, refused, revoked or cancelled."""
    stands: bool
    """Whether the data may be used on it now."""
    why_not: str
    why: str
    rule_line: int | None
    """The line of the owner's contract that decided."""
    asked: str
    changed: str
    sealed_versions: list[int]
    fetches: int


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
    data: list[str]
    purposes: list[str]
    operations: list[str]
    expires: str
    expires_ms: int
    conditions: str
    withdrawn: dict[str, str] | None


class DataSet(TypedDict):
    """A registered data set."""

    data: str
    """owner/name."""
    owner: str
    commitment: str
    """The fingerprint of the newest version, which tells nothing of the rows."""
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
    """A granted request for a data set, or an authorization."""

    id: str
    data: str
    recipient: str
    operation: str
    """`any` for an authorization."""
    purpose: str
    state: str
    """granted, lapsed, revoked or cancelled."""
    releases_rows: bool
    """Whether it allows fetching the data set and its key."""
    sealed_versions: list[int]
    """The versions whose keys were released."""
    fetches: int


class ListedDataSet(DataSet):
    """A registered data set, and what this member has of it if it is another's."""

    here: list["Arrival"]
    grants: list[DataGrant]
    """Those that this member gave or received."""


class Arrival(TypedDict):
    """Another member's data set that was fetched, is being fetched, or was stopped."""

    data: str
    version: int
    basis: str
    operation: str | None
    state: str
    """fetching, here or stopped."""
    doing: str
    why: str
    done: int
    chunks: int
    sources: list[str]


class Card(TypedDict):
    """What introduces an organisation: its public keys and addresses."""

    org: str
    sequence: int
    organisation_key: str
    node_key: str
    data_key: str
    certificate_sha256: str
    certificate_until: str
    addresses: list[str]


class Standing(Card):
    """A member, or an organisation that was one."""

    state: str
    since: int
    votes: bool
    node_key_in_force: str | None
    tls_until: str
    tls_over: bool


class Motion(TypedDict):
    """An open motion on who belongs to the network."""

    id: str
    kind: str
    """admit, suspend, remove, revoke, replace or adopt."""
    org: str | None
    about: dict[str, Any]
    """The card, key or version that it is about."""
    opener: str
    supporters: list[str]
    counted: int
    needed: int
    until: str
    run_out: bool
    support: str


class Membership(TypedDict):
    """Who belongs to the network, and what is being decided about it."""

    height: int
    quorum: int
    members: list[Standing]
    motions: list[Motion]
    waiting: list[dict[str, Any]]
    """Accepted changes that are not in force yet."""
    faults: list[dict[str, Any]]
    """Members that provably signed two different messages."""


class Task(TypedDict):
    """A task, as far as the ledger knows it."""

    id: str
    name: str
    owner: str
    state: str
    why: str
    """Why it was stopped."""
    proposed: str
    program: str
    inputs: str
    data: list[str]
    purpose: str
    items: int
    taken: int
    accepted: int
    runners: dict[str, int]
    """How many items of each member were accepted."""
    left_out: dict[str, str]
    """Members that take no part, and why."""
    error: str | None
    """As in `TaskResult`. Only the task's owner knows it."""


class ItemFailure(TypedDict):
    """An item that gave no value."""

    item: int
    runner: str
    why: str


class TaskResult(TypedDict):
    """What an own task came to."""

    task: str
    name: str
    state: str
    why: str
    value: Any
    """What the program's `combine` made of all values."""
    combining_failed: str | None
    items: dict[str, int]
    """How many there are (`all`), and how many gave a value (`done`)."""
    failures: list[ItemFailure]
    runners: dict[str, int]
    left_out: dict[str, str]
    failed: int
    """The number of failed items."""
    error: str | None
    """None only if every item gave a value and `combine` succeeded."""
    unreproducible: bool
    """Whether an item gave different results when the owner repeated it, so that it could not be verified."""


class Amount(TypedDict):
    """A part of an organisation's machines."""

    cpu: int
    memory_mb: int
    gpu: int
    storage_mb: int


class Offer(TypedDict):
    """What a member lends."""

    org: str
    total: Amount
    free: Amount
    most: Amount
    """For one lease."""
    length_ms_max: int
    orgs: list[str]
    """For whom it is; empty for all members."""
    open_now: bool
    why_not: str | None
    """Why this member gets nothing of it now."""
    stale: bool
    """Whether there is no link to the member."""


class Lease(Amount):
    """A part of a provider's machines that the holder has for a time."""

    id: str
    holder: str
    provider: str | None
    until: str
    until_ms: int


class Application(Lease):
    """A lease that waits for a provider."""

    why_not: dict[str, str | None]
    """For each provider, why it does not lend this now."""


class Account(TypedDict):
    """How much work a member did for others, and had others do."""

    gave: int
    used: int
    balance: int


class Lending(TypedDict):
    """What members lend each other."""

    offers: list[Offer]
    leases: list[Lease]
    waiting: list[Application]
    accounts: dict[str, Account]
