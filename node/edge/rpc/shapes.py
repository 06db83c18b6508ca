"""The types of the JSON documents that the daemon returns and that commands print with `--json`.

Times are ISO 8601 strings in UTC, unless the key ends in `_ms`. Ids and keys are hexadecimal. A document may have
additional fields. The other `*_shapes` modules have further types, and `node.api.shapes` re-exports the public types.
"""

from typing import Any, NotRequired, TypedDict

from node.edge.rpc.compute_shapes import Amount
from node.edge.rpc.evaluation_shapes import JobEvaluation
from node.edge.rpc.job_shapes import JobHoldups
from node.edge.rpc.linkage_shapes import LinkageSummary
from node.edge.rpc.model_shapes import ModelParent, ModelScore
from node.edge.rpc.purge_shapes import PurgeNotice


class Link(TypedDict, total=False):
    """The connection to a peer. The fields are absent until the transport has a link to it."""

    bulk: bool
    dialled: bool | None
    since_s: float | None
    heard_s: float | None
    clock_ahead_ms: int | None
    version: int | None
    software: str | None
    failure: str | None
    refused: dict[str, int]
    traffic: dict[str, int]


class Peer(Link):
    """Another member and the connection to it."""

    org: str
    connected: bool
    height: int | None
    conduct: dict[str, Any] | None
    linked_with: NotRequired[list[str]]
    """The connected members that report a link to it."""


class Roster(TypedDict):
    """The members and candidates. Operators who have the same code are in the same network with the same keys."""

    orgs: list[str]
    code: str


class Cluster(TypedDict):
    """The workers of a member's Dask scheduler."""

    workers: int
    item_max: Amount
    """The most that one item can use: the size of the smallest worker."""


class Boosting(TypedDict):
    """A tree job's progress in boosting rounds, without those of a model that it continues.

    Only participants know it. For other members, and before the first sum, `stage` and the fields after it are empty.
    """

    rounds_max: int
    patience: int | None
    """The job ends after this many consecutive rounds without a lower validation loss."""
    loss: str
    """rmse or log_loss."""
    is_weighted: bool
    """Whether sample weights or class weights enter the pooled losses."""
    stage: str | None
    rounds: int | None
    """The number of finished rounds. While the job runs, a round counts once its loss is known."""
    best_round: int | None
    """The round with the lowest validation loss. Once the job is done, the last round that its model keeps."""
    inherited: int | None
    """Once the job is done, the rounds that its model has from earlier jobs."""
    stopped_early: bool
    training_loss: float | None
    """On all members' rows: that of the result, or else the latest."""
    validation_loss: float | None
    here: dict[str, Any] | None
    """While the job runs, this member's latest validation metrics, with their `round`. They are not shared."""


class HealthFinding(TypedDict):
    """A warning or problem that the daemon's self-check has found. See docs/self-check.md."""

    id: str
    """Stays the same for as long as the finding lasts."""
    area: str
    severity: str
    """`warning` or `problem`."""
    says: str
    advice: str
    is_private: bool
    """Whether the texts may quote data or another member, so that notifications leave them out."""


class CapabilityStatus(TypedDict):
    """The status fields that the daemon's capabilities report, such as training and tasks."""

    job: str | None
    """The training job that this member is participating in."""
    training_round: int | None
    phase: str | None
    loss: float | None
    progress: dict[str, str]
    """What each member is doing for the training round."""
    trouble: str | None
    """Why this member cannot train on the job `worked_on`."""
    failing_jobs: dict[str, str]
    """By job id, why this member cannot train in a running job."""
    fails_everywhere: bool
    """Whether the last attempt to train in `job` failed at every participant."""
    notes: list[str]
    worked_on: str | None
    boosting: Boosting | None
    """The progress of `worked_on`, if it trains trees."""
    machines: dict[str, int]
    """The local capacity available to tasks and leases."""
    compute_error: str | None
    """Why this member's Dask cluster cannot be used."""
    cluster: Cluster | None
    """None unless `[compute]` names a scheduler that has workers."""
    task_ranges: list[dict[str, Any]]
    """The ranges of task items that this member is running."""
    unfit_tasks: dict[str, str]
    """By task id, why the cluster cannot run a waiting task's items."""
    lent_bytes: dict[str, dict[str, int]]
    """The bytes `sent` and `received` for each member's tasks and replicas since startup."""
    load: dict[str, Any] | None
    """The load of this machine and of each lease; None before the first measurement."""
    warnings: list[str]
    """Warnings about the member's keys."""
    withdrawals: list[dict[str, Any]]
    """The withdrawals of consent that the ledger doesn't have yet, each with `what` and `since_ms`."""
    approvers: NotRequired[int]
    """How many people must approve a decision: `[approvals] people`."""
    first_approvals: NotRequired[list[dict[str, Any]]]
    """The decisions that wait for a second approver, each with `id`, `kind`, `subject`, `what` and `since_ms`."""
    linkages_waiting: NotRequired[list[LinkageSummary]]
    """The linkages that need this member's approval."""
    unconfirmed: list[dict[str, str]]
    """Replaced keys, and consent in this member's name that its journal lacks, each with `id`, `kind` and `what`."""
    permits_error: str | None
    """Why `unconfirmed` cannot be determined."""
    paused_data: dict[str, str]
    """Why each data set is paused that may have persons who have opted out."""
    unregistered_data: list[str]
    """The data sets whose version without the excluded persons is not on the ledger yet."""
    renewal_failure: str | None
    """Why the daemon cannot renew its TLS certificate, once that is due."""
    paused_because: str | None
    """Why this member acts on no consent at all."""
    purge_notices: NotRequired[list[PurgeNotice]]
    """The jobs and studies whose `keep_until` is at most 30 days away, earliest first."""
    notification_errors: NotRequired[list[str]]
    """Why notifications cannot be sent, if `[notifications]` has any URLs."""
    findings: NotRequired[list[HealthFinding]]
    """What the self-check has found."""
    problems: NotRequired[dict[str, int]]
    """The number of findings in each area of the self-check."""
    scrubbed_ms: NotRequired[int | None]
    """When the daemon last finished verifying its stored data; None if it hasn't since startup."""
    key_files: NotRequired[list[str]]
    """The files of the newest keys that the daemon has loaded."""
    admission: NotRequired[str | None]
    """What this organisation waits for, until the members admit it."""
    download: NotRequired[str | None]
    """How far a newcomer or a returning member has come with the download of the ledger."""
    standing: NotRequired[str | None]
    """candidate, member, suspended or removed, by this member's own ledger; None before its admission."""
    roster: NotRequired[Roster | None]
    """None unless the ledger has this member's admission."""


class Status(CapabilityStatus):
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
    device: str | None
    """The device of the job that was last approved or trained; None if there was none since startup."""
    failures: dict[str, str]
    """The last unexpected error of each daemon component that had one."""
    round: int
    pending: int
    """The number of transactions in the mempool."""
    peers: list[Peer]
    silent_until: int | None
    silent_because: str | None
    unfit_because: str | None
    diverged_at: NotRequired[int | None]
    """The height of a certified block that this member cannot reproduce, because its own state is wrong."""
    votes: NotRequired[bool]
    """Whether this member's votes on the next block count."""
    halt_at: int | None
    halted: bool
    agreement: dict[str, Any] | None
    """The state of consensus on the next block; None before the first step."""
    refused: dict[str, int]
    """The number of refused and dropped connections since startup, by kind."""
    listening: int
    keys: dict[str, list[str]]
    """The public halves of the loaded keys, newest first."""
    uptime_s: float
    memory_mb: float
    open_files: int
    tasks: int
    calls: int
    pid: int
    version: str


class PooledScores(TypedDict):
    """A model's validation scores in a job with `pooled_metrics`. Only its participants have them."""

    means: dict[str, float]
    """By metric: the mean of the members' scores, weighted by their validation examples."""
    examples: dict[str, int]
    members: list[str]


class Figures(TypedDict):
    """The metrics of a training round's model on held-out data."""

    training_round: int
    is_complete: bool
    """Whether reporting on this model is over."""
    together: float | None
    """The mean of the members' metrics, weighted by row count. Of pooled scores, the ledger has only the result's."""
    pooled_scores: PooledScores | None
    score: ModelScore | None
    members: dict[str, float]
    here: dict[str, Any] | None
    """This member's detailed metrics, which are not shared."""


class Aggregation(TypedDict):
    """How a job's updates are encoded, protected and combined."""

    secure: bool
    rule: str
    """fedavg, trimmed_mean or median."""
    max_byzantine: int
    bits: int
    """The width of a value in an update. 24 and 32 are both full precision."""
    max_update: float | None
    """The largest change of one value in a round; only secure and private jobs have one."""
    momentum: float


class ServerOptimizer(TypedDict):
    """The optimizer that turns each round's average change into the model's step."""

    name: str
    settings: dict[str, float | bool]
    """Its hyperparameters, under their names in a job file."""
    start: str | None
    """The SHA-256 of the state with which it continues an earlier job."""


class Privacy(TypedDict):
    """A job's differential privacy guarantee for each row or, with a `privacy_unit`, person."""

    epsilon: float
    delta: float
    max_grad_norm: float


class FalseSum(TypedDict):
    """A reducer of a robust job signed a sum of the leaves [start, stop) and was outvoted."""

    org: str
    training_round: int
    start: int
    stop: int
    root: str
    agreed: str
    """The root that the others signed."""


class JobAhead(TypedDict):
    """A running job that another one waits behind."""

    id: str
    name: str
    training_round: int
    rounds: int
    members: list[str]
    """The participants of both jobs."""


class JobOptions(TypedDict):
    """A job's optional terms."""

    patience: int | None
    """The job ends after this many consecutive rounds without improvement."""
    pooled_metrics: list[str]
    """The validation metrics that the members sum under the masks; empty if each publishes a rounded score."""
    start_with: int | None
    """The number of approvals with which the proposer may start the job; None if it needs all."""
    aggregation: Aggregation
    rotates: bool
    """Whether a secure job rounds rotated updates to 8, 12 or 16 bits."""
    measures: bool
    """Whether each round measures the range of those updates, which reveals the total of their peaks."""
    server_optimizer: ServerOptimizer | None
    privacy_cost: int | None
    """Each participant's Gaussian DP cost, μ² in millionths; None without differential privacy."""
    privacy_unit: str | None
    """The column that identifies the persons whom the job protects, or `group_ids`. None for rows."""
    about: dict[str, str]
    """Those of `investigator`, `contact`, `ethics_reference` and `description` that the proposer gave."""
    keep_until: str | None
    """The last day on which members keep its files, such as `2035-12-31`; None if there is no limit."""


class JobSummary(JobOptions, JobHoldups):
    """An entry in the list of training jobs."""

    id: str
    name: str
    purpose: str
    state: str
    """proposed, preparing, training, done, or why it ended."""
    reason: str
    stopped_here: bool
    """Whether this member has stopped its part in the job, whatever `state` says."""
    proposer: str
    rounds: int
    """The limit of `training_round`. In a tree job, both count sums: see `boosting`."""
    boosting: Boosting | None
    """None unless the job trains trees."""
    minimum: int
    queued_behind: list[JobAhead]
    """For a job that is preparing, the earlier jobs that its participants must finish first."""
    deadline_ms: int
    weight_cap: float
    participants: list[str]
    approved: list[str]
    rows: dict[str, int]
    """Each approver's training rows or, with a `privacy_unit`, persons. A private job counts held-out ones too."""
    weights: dict[str, int]
    training_round: int
    """The round in progress, or the last one once the job has ended."""
    phase: str | None
    cohort: list[str]
    awaited: list[str]
    """The members that the current phase is waiting for."""
    shortfall: int
    """How many members must return before a secure, robust or private job continues; 0 if it has enough."""
    missing: list[str]
    """The members whose return would reduce `shortfall`."""
    failing: list[str]
    """The participants whose last attempt to train failed, by their own report. Only they have the error."""
    false_sums: list[FalseSum]
    contributors: list[str]
    """The members whose updates the round in progress can use. They are final once it is closing."""
    absent: list[str]
    left_out: dict[str, str]
    """The members that no longer participate, with the reasons."""
    used: dict[str, list[dict[str, Any]]]
    """The registered data sets that each member trains on."""
    model: str | None
    """The SHA-256 of the best model's file."""
    model_round: int | None
    model_path: str | None
    """Where that file is on this machine; None if it is not here."""
    evaluation: NotRequired[JobEvaluation]
    """Only for a job of `lepton job evaluate`, which has no model of its own."""


class Job(JobSummary):
    """A training job with its recipe and metrics."""

    notes: list[str]
    """Notes on this member's data, which are not shared."""
    unused_rounds: list[int]
    """The rounds, among the last 200, that closed without this participant's update."""
    figures: list[Figures]
    parent: ModelParent | None
    stopped_because: str
    """Why the job is done, in sentences. Empty until then, and for trees: see `boosting`."""
    recipe: dict[str, Any] | None
    privacy: Privacy | None
    protections: dict[str, str]
    """A few sentences on `secure`, `robust`, `privacy`, `learned` and, where they apply, `start` and `budget`."""


class OutputFile(TypedDict):
    """A file in an output folder."""

    path: str
    """Relative to the folder, with control characters escaped."""
    kind: str
    """file, link, or other for a pipe or socket. Links are not followed."""
    bytes: int
    modified_ms: int


class Outputs(TypedDict):
    """A job's output folder on this member."""

    folder: str
    files: list[OutputFile]
    """Sorted by path. Folders have no entry."""
    bytes: int
    """The total length of the files."""
    quota_bytes: int
    is_complete: bool
    """False if there are more files, or they are nested more deeply, than the quota allows."""


class ModelVersion(TypedDict):
    """The model of one training round."""

    job: str
    training_round: int
    model: str
    is_result: bool
    created_ms: int | None
    parent: ModelParent | None
    metric: str
    """The job's metric, which `together` and `members` have."""
    score: ModelScore | None
    """The most exact one that this member has."""
    together: float | None
    pooled_scores: PooledScores | None
    members: dict[str, float]
    here: dict[str, Any] | None
    contributors: dict[str, dict[str, Any]]
    path: str | None


class Card(TypedDict):
    """An organisation's public keys and addresses."""

    org: str
    sequence: int
    organisation_key: str
    node_key: str
    data_key: str
    certificate_sha256: str
    certificate_until: str
    addresses: list[str]


class Standing(Card):
    """A current or former member."""

    state: str
    since: int
    votes: bool
    node_key_in_force: str | None
    tls_until: str
    tls_over: bool
    contact: str
    """How to reach its people; empty unless it has published that."""


class Motion(TypedDict):
    """An open motion."""

    id: str
    kind: str
    """admit, suspend, remove, revoke, replace, adopt or upgrade."""
    org: str | None
    about: dict[str, Any]
    """The card, key or version that it is about."""
    code: str | None
    """The verification code of the card's organisation key, to compare with the applicant."""
    opener: str
    supporters: list[str]
    counted: int
    needed: int
    until: str
    run_out: bool
    support: str


class Membership(TypedDict):
    """The network's members, open motions and pending changes."""

    height: int
    quorum: int
    members: list[Standing]
    motions: list[Motion]
    waiting: list[dict[str, Any]]
    """Accepted changes that are not in force yet."""
    faults: list[dict[str, Any]]
    """Proven equivocations: members that signed two conflicting messages."""
