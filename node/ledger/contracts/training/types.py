"""The limits and records of the training contract."""

import enum
from dataclasses import dataclass

from node.base.limits import EXPONENT_MAX as EXPONENT_MAX
from node.base.types import Digest, Height, OrgId
from node.ledger.contracts.training.aggregation import Aggregation

NAME_CHARACTERS_MAX = 100
REASON_CHARACTERS_MAX = 300
RECIPE_BYTES_MAX = 32 << 10
ROUNDS_MAX = 100_000
ROWS_MAX = 10**12
USED_MAX = 16
DEADLINE_MS_MIN = 200
DEADLINE_MS_MAX = 3_600_000
WEIGHT_CAP_PERMILLE_MAX = 1_000_000
EXPONENT_MIN = -40
EXPONENT_STEP_MAX = 3
"""The largest change of the exponent between rounds, so that a Byzantine member cannot ruin precision at once."""
PEAK_ABOVE_MAX = 6
"""How far the exponent may follow peaks that only Byzantine members may have declared. Others keep at least 14 bits."""
MODEL_VALUES_MAX = 1 << 28
LARGE_MODELS_SINCE = 3
LARGE_MODEL_VALUES_MAX = (1 << 29) + (1 << 24)
"""The update of a model with 2²⁸ values, if its buffers add a second limb each, and BatchNorm adds its moments."""
HUGE_MODELS_SINCE = 6
HUGE_MODEL_VALUES_MAX = (1 << 33) + (1 << 28)
"""The same for a model with 2³² values."""


class JobState(enum.IntEnum):
    """The state of a job."""

    PROPOSED = 1
    PREPARING = 2
    TRAINING = 3
    DONE = 4
    FAILED = 5
    REFUSED = 6
    WITHDRAWN = 7


class Phase(enum.IntEnum):
    """The phase of a training round. Round 0 goes from `COMMITTING` through `PREPARING` to `CLOSED`."""

    COMMITTING = 1
    PREPARING = 2
    REDUCING = 3
    CLOSING = 4
    CLOSED = 5


@dataclass(frozen=True, slots=True)
class JobTerms:
    """`propose`: what is to be trained, by whom, under which rules. The job's id is the transaction's digest."""

    name: str
    purpose: str
    """What the model is for. Data of other members can be used only if it was granted for exactly this purpose."""
    participants: tuple[OrgId, ...]
    """Sorted; empty means all members at the time of the proposal."""
    rounds: int
    minimum: int
    """The minimum number of contributors per round. With fewer, the job fails, or waits if `JobView.waits`."""
    recipe: bytes
    """The training config (columns, model and hyperparameters), which the ledger does not interpret."""
    exponent: int = 2
    """Updates of training round 1 are in [-2^e, 2^e). Later exponents follow the sizes that members declare."""
    progress_deadline_ms: int = 5_000
    """A member that shows no progress for this long may be reported as late."""
    weight_cap_permille: int = 1_500
    """No member's share of the weight exceeds this divided by 1000 n, with n participants."""

    def beneficiaries(self, proposer: OrgId) -> frozenset[OrgId]:
        """Whom the job serves. Its proposer counts, because it chooses the recipe and gets an evaluation's scores."""
        return frozenset((*self.participants, proposer))


@dataclass(frozen=True, slots=True)
class AggregationRecord:
    """The stored part of `AggregationTerms`."""

    aggregation: Aggregation
    privacy_cost: int | None

    @property
    def waits(self) -> bool:
        """Whether the job is secure, robust or private. Its rounds then wait for missing members instead of failing."""
        return self.aggregation.secure or self.aggregation.is_robust or self.privacy_cost is not None


@dataclass(frozen=True, slots=True)
class Used:
    """A registered data set that a participant trains on."""

    data: str
    """`owner/name`."""
    version: int
    basis: Digest | None
    """The grant's id: a granted request or a `sharing.authorize`. None for the participant's own data."""


@dataclass(frozen=True, slots=True)
class Approve:
    """`approve`: a participant agrees to take part with its data."""

    job: Digest
    data: Digest
    """The salted digest of the data file, or the Merkle root of a registered data set."""
    rows: int
    """The number of training rows or, if the job has a privacy unit, of persons."""
    used: tuple[Used, ...] = ()
    """The registered data sets, sorted by name and version; empty if the rows are from a file."""


@dataclass(frozen=True, slots=True)
class Commit:
    """`commit`: a member commits to its update, or in training round 0 to its statistics."""

    job: Digest
    training_round: int
    root: Digest
    peak_exponent: int
    """The smallest p with every |value| < 2^p, before clipping."""
    clipped: int
    """How many values did not fit the scale and were clipped.

    In a job with `rotates` but without `measures`, it is how many the base's round discarded.
    """


@dataclass(frozen=True, slots=True)
class CommitFrom:
    """`commit-from`: like `commit`, and names the base model, which the caller has stored.

    It may be submitted early, while the round that produces that model is closing.
    """

    commit: Commit
    base: Digest
    figure: int | None
    """The base model's metric, as in `EvaluatedCommit`; None if it is not published."""


@dataclass(frozen=True, slots=True)
class Proposed:
    """The immutable part of a job. Only an early start changes it, by removing participants."""

    terms: JobTerms
    """The job's settings, with the participants filled in."""
    proposer: OrgId
    height: Height
    time_ms: int


@dataclass(frozen=True, slots=True)
class Approval:
    """A participant's approval."""

    org: OrgId
    data: Digest
    rows: int
    used: tuple[Used, ...]


@dataclass(frozen=True, slots=True)
class LeftOut:
    """A participant that left, or may no longer use its data. It takes no part in later training rounds."""

    org: OrgId
    why: str


@dataclass(frozen=True, slots=True)
class Job:
    """The mutable state of a job."""

    state: JobState
    reason: str
    """Why it failed, was refused or was stopped, else empty."""
    approvals: tuple[Approval, ...]
    """In order of arrival until the job starts, then in the order of the participants."""
    weights: tuple[int, ...]
    """Per participant, in their order; empty until the last approval."""
    started: Height
    """The height of the last approval or of the early start; 0 before."""
    training_round: int
    absent: tuple[OrgId, ...]
    """Participants that take no part in the next training round."""
    left_out: tuple[LeftOut, ...]
    """Participants that take no part in any later training round, and those that an early start removed."""
    preparation: Digest | None
    length: int
    """Values in the flat model; 0 until training round 0 is closed."""
    model: Digest | None
    """The last closed training round's model."""


@dataclass(frozen=True, slots=True)
class Commitment:
    """A member's commitment to its update."""

    org: OrgId
    root: Digest
    peak_exponent: int
    clipped: int


@dataclass(frozen=True, slots=True)
class EarlyCommit:
    """A member's commitment to its next update."""

    org: OrgId
    asked: CommitFrom


@dataclass(frozen=True, slots=True)
class EarlyCommits:
    """Commitments that arrived before their round opened, in order of arrival."""

    made: tuple[EarlyCommit, ...]


@dataclass(frozen=True, slots=True)
class Complaint:
    """A report by one member against another."""

    member: OrgId
    by: OrgId


@dataclass(frozen=True, slots=True)
class LeafRange:
    """A range of leaves [start, stop) in the all-reduce, with the member that sums it."""

    start: int
    stop: int
    reducer: OrgId
    second: OrgId
    """The backup reducer. It equals `reducer` if no other candidate is left."""
    root: Digest | None
    """The Merkle root of the sum; None until it is reported for the current attempt."""


@dataclass(frozen=True, slots=True)
class PreparedBy:
    """One member's `prepared`; zeros for `unable`."""

    org: OrgId
    preparation: Digest
    model: Digest
    length: int

    @property
    def result(self) -> tuple[Digest, Digest, int]:
        """What the members must agree on."""
        return self.preparation, self.model, self.length


@dataclass(frozen=True, slots=True)
class HaveBy:
    """One member's `have`; the zero digest for `unable-to-unmask`."""

    org: OrgId
    model: Digest


@dataclass(frozen=True, slots=True)
class TrainingRound:
    """One training round of one job."""

    training_round: int
    phase: Phase
    attempt: int
    """Incremented whenever sums must be recomputed. Reports for an earlier attempt are rejected."""
    cohort: tuple[OrgId, ...]
    exponent: int
    base: Digest
    """The model it starts from; zero in training round 0."""
    opened_ms: int
    commitments: tuple[Commitment, ...]
    lates: tuple[Complaint, ...]
    missing: tuple[Complaint, ...]
    candidates: tuple[OrgId, ...]
    """Sorted. From `CLOSING` on, these are the contributors."""
    dropped: tuple[OrgId, ...]
    ranges: tuple[LeafRange, ...]
    prepared: tuple[PreparedBy, ...]
    haves: tuple[HaveBy, ...]
    conflicts: tuple[HaveBy, ...]
    """Each member's conflicting second `have`, if any. These are recorded but not counted."""
    model: Digest | None


@dataclass(frozen=True, slots=True)
class ReportedMetric:
    """One member's metric for a model."""

    org: OrgId
    steps: int


@dataclass(frozen=True, slots=True)
class Reporters:
    """Members, in the order in which they reported."""

    orgs: tuple[OrgId, ...]


@dataclass(frozen=True, slots=True)
class RoundMetrics:
    """The members' metrics for one round's model, in order of arrival."""

    reported: tuple[ReportedMetric, ...]


@dataclass(frozen=True, slots=True)
class Version:
    """The model of one training round."""

    training_round: int
    model: Digest


@dataclass(frozen=True, slots=True)
class Discarded:
    """The rounds since a job's last improvement that have lost a part of their update to a wrapped sum."""

    gain_round: int
    count: int
    last_round: int


@dataclass(frozen=True, slots=True)
class Patience:
    """Early stopping: the number of rounds without improvement after which a job ends."""

    rounds: int


@dataclass(frozen=True, slots=True)
class StartWith:
    """The number of approvals with which the proposer may start a job."""

    approvals: int


@dataclass(frozen=True, slots=True)
class LeafSize:
    """Maximum number of values in one leaf of a job's updates."""

    values_max: int


@dataclass(frozen=True, slots=True)
class JobEvent:
    """The body of every event of this contract."""

    job: Digest
    training_round: int
    detail: str


def quorum(count: int) -> int:
    """Strictly more than two thirds: floor(2c/3) + 1."""
    return 2 * count // 3 + 1


def more_than_third(count: int) -> int:
    """The smallest number of members that must include an honest one: floor(c/3) + 1."""
    return count // 3 + 1
