"""The payloads of the contract's methods. Those that are also stored are in `types`."""

from dataclasses import dataclass

from node.base.types import Digest, OrgId
from node.ledger.contracts.training.aggregation import Aggregation
from node.ledger.contracts.training.types import Commit, JobTerms, Phase


@dataclass(frozen=True, slots=True)
class PatientTerms:
    """`propose-patient`: like `propose`, with early stopping."""

    terms: JobTerms
    patience: int
    """The job ends after this many consecutive rounds without improvement."""


@dataclass(frozen=True, slots=True)
class LeafTerms:
    """`propose-with-leaves`: like `propose`, with a maximum leaf size and optional early stopping."""

    terms: JobTerms
    leaf_values_max: int
    """Maximum number of values in one leaf, a power of two. Smaller models have smaller leaves: see `leaf_values`."""
    patience: int | None
    holds_out: bool = False
    """Whether members hold out rows. If so, they evaluate the final model, even if none may publish its metric."""


@dataclass(frozen=True, slots=True)
class AggregationTerms:
    """`propose-with-aggregation`: like `propose-with-leaves`, with aggregation terms and a privacy cost."""

    proposal: LeafTerms
    aggregation: Aggregation
    privacy_cost: int | None = None
    """Each participant's Gaussian DP cost for the whole job, μ² in millionths; None without differential privacy."""


@dataclass(frozen=True, slots=True)
class Refuse:
    """`refuse`: a participant refuses, which ends the job."""

    job: Digest
    why: str


@dataclass(frozen=True, slots=True)
class Withdraw:
    """`withdraw`: the proposer withdraws a job that not all participants have approved."""

    job: Digest


@dataclass(frozen=True, slots=True)
class Leave:
    """`leave`: a participant leaves a job that has started."""

    job: Digest
    why: str


@dataclass(frozen=True, slots=True)
class EvaluatedCommit:
    """`commit-judged`: like `commit`, with the base model's metric."""

    commit: Commit
    figure: int
    """The score on the caller's held-out rows, in steps (`node.base.ml.metrics.STEPS`)."""


@dataclass(frozen=True, slots=True)
class Stop:
    """`stop` and `abandon`: the proposer ends a job that has begun, with the best model so far or without one."""

    job: Digest


@dataclass(frozen=True, slots=True)
class Late:
    """`late`: `member` has shown no progress for one deadline. A member may report itself, to give up at once."""

    job: Digest
    training_round: int
    phase: Phase
    attempt: int
    member: OrgId


@dataclass(frozen=True, slots=True)
class Missing:
    """`missing`: the update to which `member` committed cannot be fetched, neither from it nor through others."""

    job: Digest
    training_round: int
    attempt: int
    member: OrgId


@dataclass(frozen=True, slots=True)
class PassOn:
    """`pass-on`: a reducer that has reported an update as missing passes its ranges to a third member."""

    job: Digest
    training_round: int
    attempt: int


@dataclass(frozen=True, slots=True)
class Prepared:
    """`prepared`: what a member derived from the candidates' statistics."""

    job: Digest
    attempt: int
    preparation: Digest
    model: Digest
    length: int
    """Values in the flat model."""


@dataclass(frozen=True, slots=True)
class Unable:
    """`unable`: the candidates' statistics cannot be combined. All honest members come to the same result."""

    job: Digest
    attempt: int
    why: str


@dataclass(frozen=True, slots=True)
class Reduced:
    """`reduced`: a reducer has summed a range; `root` is the Merkle root of the sum."""

    job: Digest
    training_round: int
    attempt: int
    range_index: int
    root: Digest


@dataclass(frozen=True, slots=True)
class Have:
    """`have`: the caller has checked and stored the new model."""

    job: Digest
    training_round: int
    model: Digest


@dataclass(frozen=True, slots=True)
class Present:
    """`present`: a dropped member rejoins the job."""

    job: Digest
