"""Reads and writes the contract's entries in the state."""

import math
from collections.abc import Iterator
from dataclasses import dataclass, field
from fractions import Fraction

from node.base.codec import decode, encode
from node.base.ports import Writes
from node.base.types import Digest, Height, OrgId, PublicKey, Signature
from node.ledger.contracts.contract import Context, View
from node.ledger.contracts.training.aggregation import AGGREGATION_SINCE, Aggregation
from node.ledger.contracts.training.exact_types import (
    CHAINED_SINCE,
    EXACT_SINCE,
    QUERY_WAIT_MS,
    SIGNED_KEYS_SINCE,
    Checkpoint,
    Ending,
    Finished,
    OpenQueries,
    OpenQuery,
    QueryApprovals,
    Stopping,
)
from node.ledger.contracts.training.leaves import LEAF_VALUES, leaf_count, leaf_values, leaf_width
from node.ledger.contracts.training.options import JobOptions, NamedTerms, parse_options
from node.ledger.contracts.training.protected_store import false_sums, job_keys, key_signatures, share_roots, takes_keys
from node.ledger.contracts.training.protected_types import (
    FalseSum,
    JobKey,
    ShareRoots,
)
from node.ledger.contracts.training.query_charges import refund_query
from node.ledger.contracts.training.state_keys import (
    aggregation_key,
    asked_key,
    best_key,
    checkpoint_key,
    early_key,
    finished_key,
    holds_out_key,
    job_key,
    leaves_key,
    metrics_key,
    named_terms_key,
    patience_key,
    proposed_key,
    query_key,
    round_key,
    start_with_key,
    stopping_key,
)
from node.ledger.contracts.training.types import (
    AggregationRecord,
    Approval,
    Approve,
    EarlyCommit,
    EarlyCommits,
    Job,
    JobEvent,
    JobState,
    JobTerms,
    LeafSize,
    LeftOut,
    Patience,
    Phase,
    Proposed,
    RoundMetrics,
    StartWith,
    TrainingRound,
    Version,
)
from node.ledger.contracts.training.weights import effective_weight
from node.ledger.protocol import LATEST

CONTRACT = "training"
_CHANGING = tuple(f"{CONTRACT}/{kind}/".encode() for kind in ("job", "round", "early", "stopping"))


@dataclass(frozen=True, slots=True)
class JobView:
    """A read-only view of a job, assembled from its state entries."""

    id: Digest
    name: str
    state: JobState
    reason: str
    proposer: OrgId
    proposed: Height
    started: Height
    terms: JobTerms
    approvals: tuple[Approval, ...]
    weights: tuple[int, ...]
    """In the order of `terms.participants`; empty until all have approved."""
    absent: tuple[OrgId, ...]
    left_out: tuple[LeftOut, ...]
    training_round: int
    preparation: Digest | None
    length: int
    model: Digest | None
    current: TrainingRound | None
    """The open training round, or the last one."""
    best: Version | None = None
    """The best model so far; None if no member has reported metrics."""
    patience: int | None = None
    """Early stopping: the number of rounds without improvement after which the job ends."""
    early: tuple[EarlyCommit, ...] = ()
    """Commitments to the next training round."""
    leaf_values_max: int = LEAF_VALUES
    """The maximum number of values per leaf."""
    protocol: int = LATEST
    """The ledger's protocol version."""
    aggregation: Aggregation = field(default_factory=Aggregation)
    privacy_cost: int | None = None
    """Each participant's Gaussian DP cost, μ² in millionths; None without differential privacy."""
    keys: tuple[JobKey, ...] = ()
    """In a job that `has_keys`, the public key of each participant that has approved."""
    share_roots: tuple[ShareRoots, ...] = ()
    """In a secure job, the commitments to shares in the current and the previous round."""
    false_sums: tuple[FalseSum, ...] = ()
    """In a robust job, the reducers that were outvoted. They are also in `left_out`."""
    start_with: int | None = None
    """The number of approvals with which the proposer may start the job; None if it needs all."""
    options: JobOptions = field(default_factory=JobOptions)
    """All optional terms, whichever method proposed the job."""
    proposed_ms: int = 0
    ending: Ending | None = None
    """What the last state of an exact job holds; None until the job is done."""
    expected: tuple[Approval, ...] = ()
    """The approvals that a query accepts, one per participant."""
    stops_after: int | None = None
    """The round with which an exact job should end, because its proposer has stopped it."""
    checkpoint: Checkpoint | None = None
    """In a chained job, what members have reported for the current round."""
    sums: int = 0
    """In a chained job, the number of sums in its closed rounds."""
    key_signatures: tuple[Signature, ...] = ()
    """In a query with signed keys, the signature of each of the `keys`."""

    @property
    def chained(self) -> bool:
        """Whether sums run directly between the members, and rounds are checkpoints."""
        return self.options.chained

    @property
    def has_keys(self) -> bool:
        """Whether the participants approve with job keys."""
        return self.aggregation.secure or self.options.signed_keys or bool(self.keys)

    @property
    def shown_round(self) -> int:
        """The round as `terms.rounds` counts it: in a chained job, the sum after the last checkpoint, or its last."""
        if self.chained and self.training_round:
            return self.sums + (self.state is not JobState.DONE)
        return min(self.training_round, self.terms.rounds)

    def model_number(self, training_round: int) -> int:
        """What users call a round's model. A chained job's only one has its number of sums, which no timing changes."""
        return self.sums if self.chained else training_round

    @property
    def exact(self) -> bool:
        """Whether rounds sum integers over all participants, and close unanimously."""
        return self.options.exact

    @property
    def privacy_unit(self) -> str | None:
        """What identifies the persons that `privacy_cost` is for, and that approvals count. None for rows."""
        return self.options.privacy_unit

    @property
    def study(self) -> Digest | None:
        """The study of which the job is a query."""
        return self.options.study

    @property
    def analyst(self) -> OrgId | None:
        """Who asked the query; None for other jobs. It is a participant only if it is a data owner."""
        return None if self.study is None else self.proposer

    @property
    def expires_ms(self) -> int | None:
        """The block time from which any participant may end an open query; None for other jobs."""
        if self.study is None or not (self.active or self.state is JobState.PROPOSED):
            return None
        return QUERY_WAIT_MS + (self.proposed_ms if self.current is None else self.current.opened_ms)

    def approval_for(self, org: OrgId) -> Approve:
        """The only approval that a query accepts from `org`. Raises `KeyError` for a non-participant."""
        approval = {approval.org: approval for approval in self.expected}[org]
        return Approve(self.id, approval.data, approval.rows, approval.used)

    @property
    def waits(self) -> bool:
        """Whether a round with too few members waits for more. Otherwise the job fails."""
        return self.exact or AggregationRecord(self.aggregation, self.privacy_cost).waits

    @property
    def shortfall(self) -> int:
        """How many members must return before the open round can continue; 0 if it has enough."""
        record = self.current
        if not self.waits or not self.active or self.is_evaluating or self.chained or record is None:
            return 0
        if record.phase is Phase.REDUCING:
            # Every signer has reported, but some range of a robust job lacks enough matching roots.
            return int(all(range_.root is not None for range_ in record.ranges))
        if record.phase is not Phase.COMMITTING:
            return 0
        return max(0, self.terms.minimum - len(set(record.cohort) - set(record.dropped)))

    @property
    def waiting_for(self) -> tuple[OrgId, ...]:
        """The absent members, of which `shortfall` must return; empty if the round has enough members."""
        if not self.shortfall or self.current is None:
            return ()
        taking_part = set(self.current.cohort).difference(self.absent)
        return tuple(org for org in self.terms.participants if org not in taking_part and not self.is_left_out(org))

    def key_of(self, org: OrgId) -> PublicKey:
        """A participant's X25519 key for this secure job. Raises `KeyError` if it has not approved."""
        return {entry.org: entry.key for entry in self.keys}[org]

    def share_root(self, number: int, org: OrgId) -> Digest | None:
        """The Merkle root of the shares that `org` dealt in the current or the previous round, if it committed."""
        roots = (root for entry in self.share_roots if entry.training_round == number for root in entry.roots)
        return next((root.root for root in roots if root.org == org), None)

    @property
    def leaf_values(self) -> int:
        """The number of slots per leaf."""
        return leaf_values(self.length, len(self.terms.participants), self.leaf_values_max)

    @property
    def leaf_width(self) -> int:
        """The number of slots per leaf that hold model values."""
        return leaf_width(self.length, len(self.terms.participants), self.leaf_values_max, exact=self.exact)

    @property
    def leaf_count(self) -> int:
        """The number of leaves of each update."""
        return leaf_count(self.length, len(self.terms.participants), self.leaf_values_max, exact=self.exact)

    @property
    def active(self) -> bool:
        """Whether its participants have work to do."""
        return self.state in (JobState.PREPARING, JobState.TRAINING)

    @property
    def phase(self) -> Phase | None:
        """The open training round's phase."""
        return self.current.phase if self.current is not None else None

    @property
    def result(self) -> Version | None:
        """The best model, or the last one if no member has reported metrics. An exact job has none until it is done."""
        if self.exact and self.state is not JobState.DONE:
            return None
        if self.best is not None or self.model is None:
            return self.best
        return Version(self.training_round if self.state is JobState.DONE else self.training_round - 1, self.model)

    @property
    def is_evaluating(self) -> bool:
        """Whether training is complete and the members are evaluating the final model."""
        return self.active and self.training_round > self.terms.rounds

    def is_left_out(self, org: OrgId) -> bool:
        """Whether this participant has left the job, or may no longer use its data."""
        return any(left.org == org for left in self.left_out)

    def weight(self, org: OrgId) -> int:
        """The integer factor of a participant's update in a sum: its `effective_weight`, rounded up."""
        return math.ceil(self.effective_weight(org))

    def effective_weight(self, org: OrgId) -> Fraction:
        """A participant's FedAvg weight, once the job has started. Raises `ValueError` for a non-participant."""
        return effective_weight(self.weights, self.terms.participants.index(org))


def job(view: View, id_: Digest) -> JobView | None:
    """The job with this id. `view` must be of the contract `training`."""
    proposed = view.load(Proposed, proposed_key(id_))
    record = view.load(Job, job_key(id_))
    if proposed is None or record is None:
        return None
    return _job_view(view, id_, proposed, record)


def newest_jobs(view: View, count: int) -> list[JobView]:
    """The `count` newest jobs, newest first."""
    return _listed(view, "all", count)


def jobs_of(view: View, org: OrgId) -> list[JobView]:
    """The jobs that started with this participant, newest first."""
    return _listed(view, f"of-{org}", None)


def job_ids_of(view: View, org: OrgId) -> list[Digest]:
    """The ids of `jobs_of`, without reading the jobs."""
    return [Digest(bytes.fromhex(id_)) for id_ in view.listed(f"of-{org}", None)]


def job_ids_beginning(view: View, prefix: str) -> Iterator[Digest]:
    """The ids that begin with these hex digits, except those of queries."""
    ids = (Digest(bytes.fromhex(key.removeprefix("job/"))) for key, _ in view.scan(f"job/{prefix}"))
    return (id_ for id_ in ids if not is_query(view, id_))


def jobs_in(view: View, *states: JobState) -> list[JobView]:
    """All jobs that are in one of these states, except queries."""
    ids = (Digest(bytes.fromhex(id_)) for id_ in sorted(view.listed("all", None)))
    records = ((id_, view.load(Job, job_key(id_))) for id_ in ids)
    jobs = (job(view, id_) for id_, record in records if record is not None and record.state in states)
    return [job_view for job_view in jobs if job_view is not None and not is_query(view, job_view.id)]


def open_queries(view: View) -> list[JobView]:
    """All queries that are proposed or running, oldest first."""
    asked = (query for _, value in view.scan("asked/") for query in decode(OpenQueries, value).queries)
    jobs = (job(view, query.job) for query in asked)
    return sorted((job_view for job_view in jobs if job_view is not None), key=lambda job_view: job_view.proposed)


def asked_by(view: View, org: OrgId) -> tuple[OpenQuery, ...]:
    """An analyst's open queries, oldest first."""
    return (view.load(OpenQueries, asked_key(org)) or OpenQueries(())).queries


def forget_query(context: Context, id_: Digest) -> None:
    """If a job that ends is a query, remove it from its analyst's open ones, and refund it if it never started."""
    if is_query(context, id_) and (proposed := context.load(Proposed, proposed_key(id_))) is not None:
        others = tuple(query for query in asked_by(context, proposed.proposer) if query.job != id_)
        context.store(asked_key(proposed.proposer), OpenQueries(others))
        refund_query(context, id_)


def is_query(view: View, id_: Digest) -> bool:
    """Whether a job is a query of a study."""
    return view.get(query_key(id_)) is not None


def is_exact(view: View, id_: Digest) -> bool:
    """Whether a job is exact."""
    stored = view.load(NamedTerms, named_terms_key(id_)) if view.protocol >= EXACT_SINCE else None
    return stored is not None and parse_options(stored.named, view.protocol).exact


def is_chained(view: View, id_: Digest) -> bool:
    """Whether a job chains its sums."""
    stored = view.load(NamedTerms, named_terms_key(id_)) if view.protocol >= CHAINED_SINCE else None
    return stored is not None and parse_options(stored.named, view.protocol).chained


def has_signed_keys(view: View, id_: Digest) -> bool:
    """Whether a job is a query whose owners sign their job keys."""
    stored = view.load(NamedTerms, named_terms_key(id_)) if view.protocol >= SIGNED_KEYS_SINCE else None
    return stored is not None and parse_options(stored.named, view.protocol).signed_keys


def checkpoint_of(view: View, id_: Digest, number: int) -> Checkpoint | None:
    """The checkpoint of a chained job's round, from the first report on."""
    return view.load(Checkpoint, checkpoint_key(id_, number)) if number > 0 else None


def expected_approvals(view: View, id_: Digest) -> tuple[Approval, ...]:
    """The approvals that a query accepts; empty for other jobs."""
    return (view.load(QueryApprovals, query_key(id_)) or QueryApprovals(())).approvals


def _listed(view: View, name: str, count: int | None) -> list[JobView]:
    jobs = (job(view, Digest(bytes.fromhex(id_))) for id_ in view.listed(name, count))
    return [job_view for job_view in jobs if job_view is not None]


def changed_jobs(writes: Writes) -> frozenset[Digest]:
    """The jobs that a block changes, including queries."""
    split_keys = (key.split(b"/") for key, _ in writes.state if key.startswith(_CHANGING))
    return frozenset(Digest(bytes.fromhex(segments[2].decode())) for segments in split_keys)


def training_round(view: View, id_: Digest, number: int) -> TrainingRound | None:
    """The record of a training round. Round 0 computes the preprocessing."""
    record = view.load(TrainingRound, round_key(id_, number))
    # Only a forged state has a record under another round's key. A member would run that round twice.
    return record if record is not None and record.training_round == number else None


def training_rounds(view: View, id_: Digest) -> Iterator[TrainingRound]:
    """All training rounds of a job so far, in order."""
    for _, value in view.scan(f"round/{id_.hex()}/"):
        yield decode(TrainingRound, value)


def metrics_of(view: View, id_: Digest, number: int) -> RoundMetrics | None:
    """The metrics reported for a round's model; None if there are none."""
    return view.load(RoundMetrics, metrics_key(id_, number))


def _job_view(view: View, id_: Digest, proposed: Proposed, record: Job) -> JobView:
    early = view.load(EarlyCommits, early_key(id_))
    options = options_of(view, id_)
    stopping = view.load(Stopping, stopping_key(id_)) if options.exact and options.study is None else None
    last_closed = record.training_round - (record.state is not JobState.DONE)
    closed = checkpoint_of(view, id_, last_closed) if options.chained else None
    return JobView(
        id=id_,
        name=proposed.terms.name,
        state=record.state,
        reason=record.reason,
        proposer=proposed.proposer,
        proposed=proposed.height,
        started=record.started,
        terms=proposed.terms,
        approvals=record.approvals,
        weights=record.weights,
        absent=record.absent,
        left_out=record.left_out,
        training_round=record.training_round,
        preparation=record.preparation,
        length=record.length,
        model=record.model,
        current=training_round(view, id_, record.training_round),
        best=view.load(Version, best_key(id_)),
        patience=options.patience,
        early=() if early is None else early.made,
        leaf_values_max=options.leaf_values_max,
        protocol=view.protocol,
        aggregation=options.aggregation,
        privacy_cost=options.privacy_cost,
        keys=job_keys(view, id_) if takes_keys(view, options) else (),
        share_roots=_recent_share_roots(view, id_, record.training_round) if options.aggregation.secure else (),
        false_sums=false_sums(view, id_) if options.aggregation.is_robust else (),
        start_with=options.start_with,
        options=options,
        proposed_ms=proposed.time_ms,
        ending=_ending(view, id_) if options.exact and record.state is JobState.DONE else None,
        expected=() if options.study is None else expected_approvals(view, id_),
        stops_after=None if stopping is None else stopping.training_round,
        checkpoint=checkpoint_of(view, id_, record.training_round) if options.chained else None,
        sums=0 if closed is None else closed.sums,
        key_signatures=key_signatures(view, id_) if options.signed_keys else (),
    )


def _ending(view: View, id_: Digest) -> Ending:
    finished = view.load(Finished, finished_key(id_))
    return Ending.FINAL if finished is None else finished.ending


def options_of(view: View, id_: Digest) -> JobOptions:
    """A job's optional terms, whichever method proposed it."""
    if (stored := view.load(NamedTerms, named_terms_key(id_))) is not None:
        return parse_options(stored.named, view.protocol)
    protection, patience = aggregation_of(view, id_), view.load(Patience, patience_key(id_))
    return JobOptions(
        aggregation=protection.aggregation,
        holds_out=view.get(holds_out_key(id_)) is not None,
        leaf_values_max=leaf_values_max(view, id_),
        patience=None if patience is None else patience.rounds,
        privacy_cost=protection.privacy_cost,
        start_with=start_with(view, id_),
    )


def _recent_share_roots(view: View, id_: Digest, number: int) -> tuple[ShareRoots, ...]:
    return tuple(share_roots(view, id_, recent) for recent in (number - 1, number) if recent > 0)


def aggregation_of(view: View, id_: Digest) -> AggregationRecord:
    """A job's aggregation terms and privacy cost."""
    stored = view.load(AggregationRecord, aggregation_key(id_)) if view.protocol >= AGGREGATION_SINCE else None
    return stored or AggregationRecord(Aggregation(), None)


def start_with(view: View, id_: Digest) -> int | None:
    """The number of approvals with which a job's proposer may start it; None if it needs all."""
    stored = view.load(StartWith, start_with_key(id_))
    return None if stored is None else stored.approvals


def leaf_values_max(view: View, id_: Digest) -> int:
    """Maximum number of values in one leaf of a job's updates."""
    size = view.load(LeafSize, leaves_key(id_))
    return LEAF_VALUES if size is None else size.values_max


def emit(context: Context, name: str, id_: Digest, number: int, detail: str = "") -> None:
    """Emit an event with a `JobEvent` as its body."""
    context.emit(name, encode(JobEvent(id_, number, detail)))
