"""Training jobs: proposed by a member, approved by every participant, and trained in rounds.

The contract takes the place of the FedAvg server as coordinator. It stores only commitments and digests, never updates.
`proposals`, `jobs`, `early_start`, `commitments`, `measures`, `rounds` and `secure` have its methods, `options` the
named terms, `phases` and `formats` the state machine of a round, `quorums` the voting thresholds, and `model_selection`
the choice of the best model and early stopping, or `pooling` if scores are masked.
`waiting`, `verified_reduction` and `refunds` have the additional rules of secure, robust and
private jobs, `exact` those of exact jobs, `chained` those of the exact jobs that chain their sums, and `queries` those
of the ones that belong to a study.

===========================  =================================================
key                          value
===========================  =================================================
``proposed/<job>``           `Proposed`: terms and proposer; an early start removes participants
``job/<job>``                `Job`: state, weights, absent members, last model
``round/<job>/<number>``     `TrainingRound`
``figures/<job>/<number>``   `RoundMetrics` of this training round's model, from members with enough held-out rows
``scorers/<job>``            `Reporters` of any metric; only if the first model was selected from protocol version 6
``undefined/<job>/<n>``      `Reporters` whose metric is undefined for the model of round n
``early/<job>``              `EarlyCommits`: commitments to the next training round, while this one closes
``best/<job>``               `Version`: the best model so far; only if members report metrics
``gain/<job>``               `Version`: the last model that improved; patience counts from it
``selected/<job>``           `Selected`: the best model's round and rounded score; only if members pool their scores
``selections/<job>``         `Selections`: the members' latest reports of that
``leaves/<job>``             `LeafSize`; jobs without it have leaves of `LEAF_VALUES`
``aggregation/<job>``        `AggregationRecord`; jobs without it use plain FedAvg
``keys/<job>``               `JobKeys`; only for secure jobs, and queries with signed keys
``key-signatures/<job>``     `KeySignatures`; only for queries with signed keys
``shares/<job>/<number>``    `ShareRoots`; only for secure jobs
``format/<job>/<number>``    `RoundFormat`; only for jobs with `measures`
``false-sums/<job>``         `FalseSums`; only for robust jobs in which a reducer was outvoted
``holds-out/<job>``          empty; present if the participants hold out rows
``by-score/<job>``           empty; present if the first model was selected at protocol version 4 or later
``patience/<job>``           `Patience`; only for jobs with early stopping
``discarded/<job>``          `Discarded`: the rounds since the last gain whose sums have wrapped; not with `measures`
``start-with/<job>``         `StartWith`; only for jobs that may start early
``terms/<job>``              `NamedTerms`; only for jobs from `propose-job`
``spent-rounds/<job>``       `SpentRounds`; only for private jobs, from protocol version 3
``finished/<job>``           `Finished`; only for exact jobs that members end with `finish`
``stopping/<job>``           `Stopping`; only for exact jobs that their proposer has stopped
``checkpoint/<job>/<n>``     `Checkpoint` of round n; only for chained jobs
``query/<job>``              `QueryApprovals`; only for queries
``asked/<org>``              `OpenQueries` of this analyst
``listed/all/...``           jobs except queries, newest first: `Context.enlist`
``listed/of-<org>/...``      jobs except queries that started with this participant
===========================  =================================================
"""

from dataclasses import replace

from node.base.limits import PARTICIPANTS_MAX
from node.base.types import Digest, OrgId
from node.ledger.contracts import privacy, sharing
from node.ledger.contracts.contract import Call, Contract, Examples, Method
from node.ledger.contracts.training.aggregation import AGGREGATION_SINCE, MEASURES_SINCE, Aggregation, Rule
from node.ledger.contracts.training.chained import checkpoint, checkpoint_companions, checkpoint_withheld
from node.ledger.contracts.training.commitments import commit, commit_evaluated, commit_from
from node.ledger.contracts.training.data_rights import why_not_used
from node.ledger.contracts.training.early_start import (
    EARLY_START_SINCE,
    START_WITH_MIN,
    EarlyStartTerms,
    Start,
    propose_with_early_start,
    start,
    why_not_early_start,
)
from node.ledger.contracts.training.exact import exact_options, finish
from node.ledger.contracts.training.exact_types import (
    CHAINED_SINCE,
    CHAINED_SUMS_MAX,
    EXACT_SINCE,
    OPEN_QUERIES_MAX,
    QUERY_WAIT_MS,
    SIGNED_KEYS_SINCE,
    Checkpoint,
    Ending,
    EndQuery,
    Finish,
)
from node.ledger.contracts.training.job_view import JobView
from node.ledger.contracts.training.jobs import (
    approval_companions,
    approve,
    present,
    propose,
    propose_patient,
    propose_with_aggregation,
    propose_with_leaves,
    refuse,
    withdraw,
)
from node.ledger.contracts.training.leaves import LEAF_VALUES_MAX
from node.ledger.contracts.training.measure_types import Measure, measure_digest
from node.ledger.contracts.training.measures import measure, measure_companions
from node.ledger.contracts.training.open_round import awaited, awaited_by, awaited_in
from node.ledger.contracts.training.options import (
    POOLING_SINCE,
    PROPOSE_JOB_SINCE,
    JobOptions,
    LeafHash,
    NamedTerm,
    ProposeJob,
    named_terms,
)
from node.ledger.contracts.training.payloads import (
    AggregationTerms,
    EvaluatedCommit,
    Have,
    Late,
    LeafTerms,
    Leave,
    Missing,
    PassOn,
    PatientTerms,
    Prepared,
    Present,
    Reduced,
    Refuse,
    Stop,
    Unable,
    Withdraw,
)
from node.ledger.contracts.training.phases import next_round, stand_ins
from node.ledger.contracts.training.proposals import aggregation_terms, propose_job
from node.ledger.contracts.training.protected_types import (
    ApproveSecure,
    ApproveSigned,
    CommitMasked,
    CommitSelected,
    FalseSum,
    JobKey,
    Selected,
    UnableToUnmask,
)
from node.ledger.contracts.training.queries import end_query
from node.ledger.contracts.training.quorums import decisive_reports, round_quorum
from node.ledger.contracts.training.ranges import RangeSum, by_span, may_relieve, plan_ranges, sums_of, why_not_leaves
from node.ledger.contracts.training.refunds import REFUNDS_SINCE
from node.ledger.contracts.training.rounds import (
    ABANDON_SINCE,
    abandon,
    companions,
    have,
    late,
    leave,
    missing,
    pass_on,
    prepared,
    reduced,
    stop,
    unable,
)
from node.ledger.contracts.training.secure import (
    approve_secure,
    approve_signed,
    commit_masked,
    commit_selected,
    masked_companions,
    secure_approval_companions,
    unable_to_unmask,
)
from node.ledger.contracts.training.store import (
    CONTRACT,
    changed_jobs,
    is_query,
    job,
    job_ids_beginning,
    job_ids_of,
    jobs_in,
    jobs_of,
    metrics_of,
    newest_jobs,
    open_queries,
    training_round,
    training_rounds,
)
from node.ledger.contracts.training.types import (
    DEADLINE_MS_MAX,
    DEADLINE_MS_MIN,
    EXPONENT_MIN,
    REASON_CHARACTERS_MAX,
    ROUNDS_MAX,
    Approval,
    Approve,
    Commit,
    CommitFrom,
    Commitment,
    Complaint,
    EarlyCommit,
    HaveBy,
    JobEvent,
    JobState,
    JobTerms,
    LeafRange,
    LeftOut,
    Phase,
    PreparedBy,
    ReportedMetric,
    RoundMetrics,
    TrainingRound,
    Used,
    Version,
    more_than_third,
    quorum,
)
from node.ledger.contracts.training.validation import why_not_aggregation


def _examples() -> Examples:
    orgs = tuple(map(OrgId, ("ada", "bob", "cid", "dot")))
    for approving in (orgs, orgs[:2]):
        job_id = yield Call("ada", "propose", JobTerms("heart", "a", orgs, 2, 1, b"{}"))
        for org in approving:
            yield Call(org, "approve", Approve(job_id, Digest(bytes(32)), 10))
    yield Call("ada", "register", sharing.Register("rows", Digest(bytes(32))), sharing.SHARING)
    yield Call("ada", "set-budget", privacy.SetBudget("ada/rows", 1_000, "1e-05"), privacy.PRIVACY)
    options = JobOptions(Aggregation(max_update_billionths=10**9), holds_out=True, privacy_cost=100, start_with=2)
    job_id = yield Call(
        "ada", "propose-job", ProposeJob(JobTerms("heart", "a", orgs, 2, 1, b"{}"), named_terms(options))
    )
    yield Call("ada", "approve", Approve(job_id, Digest(bytes(32)), 10, (Used("ada/rows", 1, None),)))
    yield Call("bob", "approve", Approve(job_id, Digest(bytes(32)), 10))
    yield Call("ada", "start", Start(job_id))
    person_budget = privacy.SetPersonBudget(privacy.SetBudget("cid/rows", 1_000, "1e-05"), "patient_id")
    yield Call("cid", "register", sharing.Register("rows", Digest(bytes(32))), sharing.SHARING)
    yield Call("cid", "set-person-budget", person_budget, privacy.PRIVACY)
    per_person = named_terms(replace(options, privacy_unit=person_budget.unit))
    job_id = yield Call("ada", "propose-job", ProposeJob(JobTerms("visits", "a", orgs, 2, 1, b"{}"), per_person))
    yield Call("cid", "approve", Approve(job_id, Digest(bytes(32)), 10, (Used("cid/rows", 1, None),)))
    exact = ProposeJob(JobTerms("sum", "a", orgs[:2], 2, 2, b"{}"), named_terms(exact_options(2)))
    job_id, zero = (yield Call("ada", "propose-job", exact)), Digest(bytes(32))
    for method, payload in (
        ("approve", Approve(job_id, zero, 10)),
        ("commit", Commit(job_id, 0, zero, EXPONENT_MIN, 0)),
        ("prepared", Prepared(job_id, 0, job_id, job_id, 2)),
        ("commit", Commit(job_id, 1, zero, EXPONENT_MIN, 0)),
    ):
        for org in orgs[:2]:
            yield Call(org, method, payload)
    for index, org in enumerate(orgs[:2]):
        yield Call(org, "reduced", Reduced(job_id, 1, 0, index, zero))
    yield Call("ada", "finish", Finish(job_id, 1, job_id, Ending.FINAL))
    job_id = yield Call(
        "ada", "propose-job", replace(exact, named=named_terms(replace(exact_options(2), chained=True)))
    )
    for method, payload in (
        ("approve", Approve(job_id, zero, 10)),
        ("commit", Commit(job_id, 0, zero, EXPONENT_MIN, 0)),
        ("prepared", Prepared(job_id, 0, job_id, job_id, 2)),
    ):
        for org in orgs[:2]:
            yield Call(org, method, payload)
    yield Call("ada", "checkpoint", Checkpoint(job_id, 1, job_id, 2, job_id, True))
    yield Call("ada", "stop", Stop(job_id))
    yield Call("ada", "abandon", Stop(job_id))


TRAINING = Contract(
    CONTRACT,
    {
        "propose-job": Method(ProposeJob, propose_job, since=PROPOSE_JOB_SINCE),
        "propose": Method(JobTerms, propose),
        "propose-patient": Method(PatientTerms, propose_patient),
        "propose-with-leaves": Method(LeafTerms, propose_with_leaves),
        "propose-with-aggregation": Method(AggregationTerms, propose_with_aggregation, since=AGGREGATION_SINCE),
        "propose-with-early-start": Method(EarlyStartTerms, propose_with_early_start, since=EARLY_START_SINCE),
        "start": Method(Start, start, since=EARLY_START_SINCE),
        "withdraw": Method(Withdraw, withdraw),
        "approve": Method(Approve, approve, approval_companions),
        "approve-secure": Method(ApproveSecure, approve_secure, secure_approval_companions, since=AGGREGATION_SINCE),
        "approve-signed": Method(ApproveSigned, approve_signed, secure_approval_companions, since=SIGNED_KEYS_SINCE),
        "refuse": Method(Refuse, refuse),
        "present": Method(Present, present),
        "leave": Method(Leave, leave),
        "commit": Method(Commit, commit, companions),
        "commit-judged": Method(EvaluatedCommit, commit_evaluated, companions),
        "commit-from": Method(CommitFrom, commit_from, companions),
        "commit-masked": Method(CommitMasked, commit_masked, masked_companions, since=AGGREGATION_SINCE),
        "commit-selected": Method(CommitSelected, commit_selected, masked_companions, since=POOLING_SINCE),
        "measure": Method(Measure, measure, measure_companions, since=MEASURES_SINCE),
        "late": Method(Late, late),
        "missing": Method(Missing, missing),
        "pass-on": Method(PassOn, pass_on),
        "prepared": Method(Prepared, prepared, companions),
        "unable": Method(Unable, unable),
        "unable-to-unmask": Method(UnableToUnmask, unable_to_unmask, since=AGGREGATION_SINCE),
        "reduced": Method(Reduced, reduced, companions),
        "have": Method(Have, have, companions),
        "finish": Method(Finish, finish, companions, since=EXACT_SINCE),
        "checkpoint": Method(Checkpoint, checkpoint, checkpoint_companions, since=CHAINED_SINCE),
        "checkpoint-withheld": Method(Checkpoint, checkpoint_withheld, checkpoint_companions, since=SIGNED_KEYS_SINCE),
        "stop": Method(Stop, stop),
        "abandon": Method(Stop, abandon, since=ABANDON_SINCE),
        "end-query": Method(EndQuery, end_query, since=EXACT_SINCE),
    },
    ids={"job": "job/", "query": "query/"},
    examples=_examples,
)

__all__ = [
    "ABANDON_SINCE",
    "AGGREGATION_SINCE",
    "CHAINED_SINCE",
    "CHAINED_SUMS_MAX",
    "CONTRACT",
    "DEADLINE_MS_MAX",
    "DEADLINE_MS_MIN",
    "EARLY_START_SINCE",
    "EXACT_SINCE",
    "LEAF_VALUES_MAX",
    "MEASURES_SINCE",
    "OPEN_QUERIES_MAX",
    "PARTICIPANTS_MAX",
    "POOLING_SINCE",
    "PROPOSE_JOB_SINCE",
    "QUERY_WAIT_MS",
    "REASON_CHARACTERS_MAX",
    "REFUNDS_SINCE",
    "ROUNDS_MAX",
    "SIGNED_KEYS_SINCE",
    "START_WITH_MIN",
    "TRAINING",
    "Aggregation",
    "AggregationTerms",
    "Approval",
    "Approve",
    "ApproveSecure",
    "ApproveSigned",
    "Checkpoint",
    "Commit",
    "CommitFrom",
    "CommitMasked",
    "CommitSelected",
    "Commitment",
    "Complaint",
    "EarlyCommit",
    "EarlyStartTerms",
    "EndQuery",
    "Ending",
    "EvaluatedCommit",
    "FalseSum",
    "Finish",
    "Have",
    "HaveBy",
    "JobEvent",
    "JobKey",
    "JobOptions",
    "JobState",
    "JobTerms",
    "JobView",
    "Late",
    "LeafHash",
    "LeafRange",
    "LeafTerms",
    "Leave",
    "LeftOut",
    "Measure",
    "Missing",
    "NamedTerm",
    "PassOn",
    "PatientTerms",
    "Phase",
    "Prepared",
    "PreparedBy",
    "Present",
    "ProposeJob",
    "RangeSum",
    "Reduced",
    "Refuse",
    "ReportedMetric",
    "RoundMetrics",
    "Rule",
    "Selected",
    "Start",
    "Stop",
    "TrainingRound",
    "Unable",
    "UnableToUnmask",
    "Used",
    "Version",
    "Withdraw",
    "aggregation_terms",
    "awaited",
    "awaited_by",
    "awaited_in",
    "by_span",
    "changed_jobs",
    "decisive_reports",
    "exact_options",
    "is_query",
    "job",
    "job_ids_beginning",
    "job_ids_of",
    "jobs_in",
    "jobs_of",
    "may_relieve",
    "measure_digest",
    "metrics_of",
    "more_than_third",
    "named_terms",
    "newest_jobs",
    "next_round",
    "open_queries",
    "plan_ranges",
    "quorum",
    "round_quorum",
    "stand_ins",
    "sums_of",
    "training_round",
    "training_rounds",
    "why_not_aggregation",
    "why_not_early_start",
    "why_not_leaves",
    "why_not_used",
]
