"""Reads and writes the contract's entries in the state."""

from collections.abc import Iterator
from functools import lru_cache

from node.base.codec import decode, encode
from node.base.ports import Writes
from node.base.types import Digest, OrgId
from node.ledger.contracts.contract import Context, View
from node.ledger.contracts.training.aggregation import AGGREGATION_SINCE, Aggregation
from node.ledger.contracts.training.exact_types import (
    CHAINED_SINCE,
    EXACT_SINCE,
    SIGNED_KEYS_SINCE,
    Checkpoint,
    Ending,
    Finished,
    OpenQueries,
    OpenQuery,
    QueryApprovals,
    Stopping,
)
from node.ledger.contracts.training.job_view import JobView
from node.ledger.contracts.training.leaves import LEAF_VALUES
from node.ledger.contracts.training.options import JobOptions, NamedTerms, parse_options
from node.ledger.contracts.training.protected_store import (
    false_sums,
    job_keys,
    key_signatures,
    recent_formats,
    recent_share_roots,
    takes_keys,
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
    scorers_key,
    start_with_key,
    stopping_key,
)
from node.ledger.contracts.training.types import (
    AggregationRecord,
    Approval,
    EarlyCommits,
    Job,
    JobEvent,
    JobState,
    LeafSize,
    Patience,
    Proposed,
    Reporters,
    RoundMetrics,
    StartWith,
    TrainingRound,
    Version,
)

CONTRACT = "training"
STATES_CACHED_MAX = 4_096
_CHANGING = tuple(f"{CONTRACT}/{kind}/".encode() for kind in ("job", "round", "early", "format", "stopping"))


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
    records = ((id_, view.get(job_key(id_))) for id_ in ids)
    jobs = (job(view, id_) for id_, record in records if record is not None and _state_in(record) in states)
    return [job_view for job_view in jobs if job_view is not None and not is_query(view, job_view.id)]


@lru_cache(maxsize=STATES_CACHED_MAX)
def _state_in(record: bytes) -> JobState:
    """Hundreds of ended jobs would push each other, and the running job, out of the cache of `View.load`."""
    return decode(Job, record).state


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


def reporters(view: View, key: str) -> tuple[OrgId, ...]:
    """The members that are listed under a `scorers_key` or an `undefined_key`."""
    listed = view.load(Reporters, key)
    return () if listed is None else listed.orgs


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
        share_roots=recent_share_roots(view, id_, record.training_round) if options.aggregation.secure else (),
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
        scorers=() if options.exact else reporters(view, scorers_key(id_)),
        formats=recent_formats(view, id_, record.training_round) if options.measures else (),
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
