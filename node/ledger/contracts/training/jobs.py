"""Contract methods to propose, approve, refuse, withdraw and rejoin a job."""

from dataclasses import replace

from node.base.limits import PARTICIPANTS_MAX
from node.base.types import Digest, OrgId
from node.ledger.contracts.agreements import PURPOSE_CHARACTERS_MAX
from node.ledger.contracts.contract import Context, Rejected, View, is_text
from node.ledger.contracts.training.data_rights import charge_budgets, check_used, refund_budgets
from node.ledger.contracts.training.leaves import LEAF_VALUES, LEAF_VALUES_MAX
from node.ledger.contracts.training.open_round import load_open
from node.ledger.contracts.training.payloads import AggregationTerms, LeafTerms, PatientTerms, Present, Refuse, Withdraw
from node.ledger.contracts.training.phases import open_round, readmit
from node.ledger.contracts.training.quorums import TWO_OF_THREE_SINCE
from node.ledger.contracts.training.state_keys import (
    aggregation_key,
    holds_out_key,
    job_key,
    leaves_key,
    patience_key,
    proposed_key,
)
from node.ledger.contracts.training.store import (
    aggregation_of,
    emit,
    expected_approvals,
    forget_query,
    has_signed_keys,
    is_exact,
    is_query,
)
from node.ledger.contracts.training.types import (
    DEADLINE_MS_MAX,
    DEADLINE_MS_MIN,
    EXPONENT_MAX,
    EXPONENT_MIN,
    NAME_CHARACTERS_MAX,
    REASON_CHARACTERS_MAX,
    RECIPE_BYTES_MAX,
    ROUNDS_MAX,
    ROWS_MAX,
    WEIGHT_CAP_PERMILLE_MAX,
    AggregationRecord,
    Approval,
    Approve,
    Job,
    JobState,
    JobTerms,
    LeafSize,
    Patience,
    Phase,
    Proposed,
)
from node.ledger.contracts.training.validation import why_not_aggregation
from node.ledger.contracts.training.weights import FINE_WEIGHTS_SINCE, accurate_weights_of, weights_of

LEAF_SIZES = tuple(1 << power for power in range(LEAF_VALUES.bit_length() - 1, LEAF_VALUES_MAX.bit_length()))


def propose(context: Context, terms: JobTerms) -> None:
    """Propose a job. Any member may do so, even if it is not a participant."""
    if context.org not in context.members.keys:
        raise Rejected("not-member", "only a member proposes a job")
    terms = replace(terms, participants=terms.participants or context.members.orgs)
    for code, is_met, reason in _conditions(context, terms):
        if not is_met:
            raise Rejected(code, reason)
    id_ = context.transaction
    context.store(proposed_key(id_), Proposed(terms, context.org, context.height, context.time_ms))
    context.store(job_key(id_), Job(JobState.PROPOSED, "", (), (), context.height, 0, (), (), None, 0, None))
    if not is_query(context, id_):
        context.enlist("all", id_.hex())
    emit(context, "proposed", id_, 0, terms.name)


def propose_patient(context: Context, call: PatientTerms) -> None:
    """Propose a job with early stopping."""
    if not 1 <= call.patience <= ROUNDS_MAX:
        raise Rejected("bad-patience", f"wait 1 to {ROUNDS_MAX} training rounds for a better model")
    propose(context, call.terms)
    context.store(patience_key(context.transaction), Patience(call.patience))


def propose_with_leaves(context: Context, call: LeafTerms) -> None:
    """Propose a job with a maximum Merkle leaf size."""
    if call.leaf_values_max not in LEAF_SIZES:
        raise Rejected("bad-leaves", f"a leaf has {LEAF_VALUES} to {LEAF_VALUES_MAX} values, in powers of two")
    if call.patience is None:
        propose(context, call.terms)
    else:
        propose_patient(context, PatientTerms(call.terms, call.patience))
    context.store(leaves_key(context.transaction), LeafSize(call.leaf_values_max))
    if call.holds_out:
        context.put(holds_out_key(context.transaction), b"")


def propose_with_aggregation(context: Context, call: AggregationTerms) -> None:
    """Propose a job with aggregation terms and, optionally, differential privacy."""
    terms = call.proposal.terms
    if refusal := why_not_aggregation(
        call.aggregation,
        participants=len(terms.participants or context.members.orgs),
        minimum=terms.minimum,
        privacy_cost=call.privacy_cost,
        patience=call.proposal.patience,
        protocol=context.protocol,
    ):
        raise Rejected(*refusal)
    if (exponent := call.aggregation.fixed_exponent) is not None:
        terms = replace(terms, exponent=exponent)
    propose_with_leaves(context, replace(call.proposal, terms=terms))
    context.store(aggregation_key(context.transaction), AggregationRecord(call.aggregation, call.privacy_cost))


def _conditions(context: Context, terms: JobTerms) -> list[tuple[str, bool, str]]:
    orgs = terms.participants
    is_name_valid = bool(terms.name) and is_text(terms.name, NAME_CHARACTERS_MAX)
    is_purpose_valid = bool(terms.purpose) and is_text(terms.purpose, PURPOSE_CHARACTERS_MAX)
    are_members = all(org in context.members.keys for org in orgs)
    return [
        ("bad-name", is_name_valid, f"name the job in 1 to {NAME_CHARACTERS_MAX} printable characters"),
        ("bad-purpose", is_purpose_valid, f"say what the model is for in 1 to {PURPOSE_CHARACTERS_MAX} characters"),
        ("bad-participants", orgs == tuple(sorted(set(orgs))), "list each participant once, in ascending order"),
        ("bad-participants", 0 < len(orgs) <= PARTICIPANTS_MAX, f"a job has 1 to {PARTICIPANTS_MAX} participants"),
        ("not-member", are_members, "every participant must be a member of the network"),
        ("bad-rounds", 1 <= terms.rounds <= ROUNDS_MAX, f"ask for 1 to {ROUNDS_MAX} training rounds"),
        ("bad-minimum", 1 <= terms.minimum <= len(orgs), "the minimum is between 1 and the number of participants"),
        ("bad-recipe", len(terms.recipe) <= RECIPE_BYTES_MAX, f"a recipe has at most {RECIPE_BYTES_MAX} bytes"),
        (
            "bad-exponent",
            EXPONENT_MIN <= terms.exponent <= EXPONENT_MAX,
            f"the exponent is between {EXPONENT_MIN} and {EXPONENT_MAX}",
        ),
        (
            "bad-deadline",
            DEADLINE_MS_MIN <= terms.progress_deadline_ms <= DEADLINE_MS_MAX,
            f"the progress deadline is between {DEADLINE_MS_MIN} and {DEADLINE_MS_MAX} milliseconds",
        ),
        (
            "bad-cap",
            1000 <= terms.weight_cap_permille <= WEIGHT_CAP_PERMILLE_MAX,
            "the weight cap is at least 1000, which weighs all alike",
        ),
    ]


def approve(context: Context, call: Approve) -> None:
    """Approve a job as a participant. The last approval fixes the weights and opens training round 0."""
    require_unsigned(context, call.job)
    if aggregation_of(context, call.job).aggregation.secure:
        raise Rejected("needs-key", "this job uses secure aggregation; approve it with a job key (`approve-secure`)")
    accept_approval(context, call)


def require_unsigned(view: View, id_: Digest) -> None:
    """Reject an approval without a signed key of a query that needs one."""
    if has_signed_keys(view, id_):
        raise Rejected("needs-signature", "approve this query with a signed job key (`approve-signed`)")


def accept_approval(context: Context, call: Approve) -> None:
    """The part of `approve` that secure jobs share."""
    proposed, job = _proposed_for(context, call.job)
    if any(approval.org == context.org for approval in job.approvals):
        raise Rejected("already", "you have approved this job; it starts when all participants have")
    if not 1 <= call.rows <= ROWS_MAX:
        raise Rejected("bad-rows", f"a data set has 1 to {ROWS_MAX} training rows")
    approval = Approval(context.org, call.data, call.rows, call.used)
    if (expected := expected_approvals(context, call.job)) and approval not in expected:
        raise Rejected("other-data", "approve a query with the data of your study approval")
    check_used(context, call.used, proposed.terms.purpose, proposed.terms.beneficiaries(proposed.proposer))
    charge_budgets(context, call.job, call.used)
    job = replace(job, approvals=(*job.approvals, approval))
    emit(context, "approved", call.job, 0, context.org)
    if len(job.approvals) < len(proposed.terms.participants):
        context.store(job_key(call.job), job)
        return
    begin(context, call.job, proposed.terms, job)


def approval_companions(view: View, call: Approve) -> frozenset[OrgId]:
    """Members expected to approve soon. Daemons approve queries by themselves, and people all other jobs."""
    job = view.load(Job, job_key(call.job))
    if job is None or job.state is not JobState.PROPOSED:
        return frozenset()
    return frozenset(approval.org for approval in expected_approvals(view, call.job) if approval not in job.approvals)


def begin(context: Context, id_: Digest, terms: JobTerms, job: Job) -> None:
    """Fix the weights and open training round 0 of a job that all of `terms.participants` have approved."""
    ordered = tuple(sorted(job.approvals, key=lambda approval: approval.org))
    weights = _weights(context, id_, [approval.rows for approval in ordered], terms.weight_cap_permille)
    job = replace(
        job, state=JobState.PREPARING, approvals=ordered, weights=weights, started=context.height, training_round=0
    )
    for org in () if is_query(context, id_) else terms.participants:
        context.enlist(f"of-{org}", id_.hex())
    open_round(context, id_, terms, job)


def _weights(context: Context, id_: Digest, rows: list[int], cap_permille: int) -> tuple[int, ...]:
    if is_exact(context, id_):
        return (1,) * len(rows)
    # A robust rule uses no weights, so its members must not scale their updates.
    if context.protocol < FINE_WEIGHTS_SINCE or aggregation_of(context, id_).aggregation.is_robust:
        return weights_of(rows, cap_permille)
    return accurate_weights_of(rows, cap_permille)


def refuse(context: Context, call: Refuse) -> None:
    """Refuse a job as a participant, which ends the job before it starts."""
    _, job = _proposed_for(context, call.job)
    if not is_text(call.why, REASON_CHARACTERS_MAX):
        raise Rejected("bad-reason", f"give the reason in at most {REASON_CHARACTERS_MAX} printable characters")
    reason = f"{context.org} refused: {call.why}" if call.why else f"{context.org} refused"
    context.store(job_key(call.job), replace(job, state=JobState.REFUSED, reason=reason))
    emit(context, "refused", call.job, 0, reason)
    forget_query(context, call.job)
    refund_budgets(context, call.job, job)


def withdraw(context: Context, call: Withdraw) -> None:
    """Withdraw a job as its proposer, before all participants have approved it."""
    proposed, job = load_job(context, call.job)
    if context.org != proposed.proposer:
        raise Rejected("not-proposer", f"only {proposed.proposer}, who proposed the job, withdraws it")
    if job.state is not JobState.PROPOSED:
        raise Rejected("wrong-state", f"the job is {job.state.name.lower()}; only a proposed job can be withdrawn")
    context.store(job_key(call.job), replace(job, state=JobState.WITHDRAWN, reason="withdrawn by its proposer"))
    emit(context, "withdrawn", call.job, 0)
    forget_query(context, call.job)
    refund_budgets(context, call.job, job)


def present(context: Context, call: Present) -> None:
    """Rejoin a job after being dropped: from the next round, or immediately if the open one is short of members."""
    proposed, job = load_job(context, call.job)
    _require_participant(proposed, context.org)
    if job.state not in (JobState.PREPARING, JobState.TRAINING):
        raise Rejected("wrong-state", f"the job is {job.state.name.lower()}; there is no training round to join")
    if any(left.org == context.org for left in job.left_out):
        raise Rejected("left-out", "you left the job, or may no longer use the data of your approval; join a new one")
    if context.org not in job.absent:
        raise Rejected("already", "you are not absent: the next training round counts on you")
    absent = tuple(org for org in job.absent if org != context.org)
    context.store(job_key(call.job), replace(job, absent=absent))
    emit(context, "present", call.job, job.training_round, context.org)
    if aggregation_of(context, call.job).waits:
        open_ = load_open(context, call.job)
        if context.org in open_.remaining:
            readmit(open_, context.org)
            open_.save()
    elif context.protocol >= TWO_OF_THREE_SINCE:
        _join_pair(context, call.job)


def _join_pair(context: Context, id_: Digest) -> None:
    """Add the caller to a cohort of two that is still committing, since such a cohort stalls if either is offline."""
    open_ = load_open(context, id_)
    record = open_.round
    if record.phase is not Phase.COMMITTING or len(record.cohort) != 2:
        return
    if context.org in record.cohort or context.org not in context.members.keys:
        return
    # A new attempt restarts the deadlines, so that the caller has time to train.
    cohort = tuple(sorted((*record.cohort, context.org)))
    open_.round = replace(record, cohort=cohort, attempt=record.attempt + 1, lates=())
    open_.save()


def _proposed_for(context: Context, id_: Digest) -> tuple[Proposed, Job]:
    proposed, job = load_job(context, id_)
    _require_participant(proposed, context.org)
    if job.state is not JobState.PROPOSED:
        raise Rejected("wrong-state", f"the job is {job.state.name.lower()} and takes no more answers")
    return proposed, job


def load_job(context: Context, id_: Digest) -> tuple[Proposed, Job]:
    """A job's records. Raises `Rejected` for an unknown id."""
    proposed, job = context.load(Proposed, proposed_key(id_)), context.load(Job, job_key(id_))
    if proposed is None or job is None:
        raise Rejected("unknown-job", "no job has this id; list the jobs to see theirs")
    return proposed, job


def _require_participant(proposed: Proposed, org: OrgId) -> None:
    if org not in proposed.terms.participants:
        raise Rejected("not-participant", "the job's terms do not name you as a participant")
