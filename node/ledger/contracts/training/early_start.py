"""Starting a job with the participants that have approved it, if its terms allow that.

The others are removed from the job's participants, so that every rule and every access check treats them like any other
non-participant. They stay in `Job.left_out` as a record. No other term changes.
"""

from dataclasses import dataclass, replace

from node.base.types import Digest
from node.ledger.contracts.contract import Context, Refusal, Rejected
from node.ledger.contracts.training.jobs import begin, load_job, propose_with_aggregation
from node.ledger.contracts.training.payloads import AggregationTerms
from node.ledger.contracts.training.state_keys import proposed_key, start_with_key
from node.ledger.contracts.training.store import emit, start_with
from node.ledger.contracts.training.types import JobState, LeftOut, StartWith
from node.ledger.contracts.training.validation import why_not_aggregation

EARLY_START_SINCE = 2
START_WITH_MIN = 2
NOT_APPROVED = "it had not approved when the proposer started the job"


@dataclass(frozen=True, slots=True)
class EarlyStartTerms:
    """`propose-with-early-start`: like `propose-with-aggregation`, and lets the proposer call `start`."""

    proposal: AggregationTerms
    start_with: int
    """The number of approvals that `start` needs."""


@dataclass(frozen=True, slots=True)
class Start:
    """`start`: the proposer starts a job without the participants that have not approved it."""

    job: Digest


def why_not_early_start(call: EarlyStartTerms, participants: int) -> Refusal | None:
    """Why a job with this many participants cannot have this `start_with`; None if it can. Clients call it too."""
    count, leaves = call.start_with, call.proposal.proposal
    minimum = leaves.terms.minimum
    if not START_WITH_MIN <= count <= participants:
        return Refusal(
            "bad-start", f"start_with must be from {START_WITH_MIN} to the {participants} participants, not {count}"
        )
    if count < minimum:
        return Refusal("bad-start", f"start_with = {count} is below the job's minimum of {minimum} contributors")
    refusal = why_not_aggregation(
        call.proposal.aggregation,
        participants=count,
        minimum=minimum,
        privacy_cost=call.proposal.privacy_cost,
        patience=leaves.patience,
    )
    return None if refusal is None else Refusal("bad-start", f"start_with = {count} is too few: {refusal.reason}")


def propose_with_early_start(context: Context, call: EarlyStartTerms) -> None:
    """Propose a job whose terms also hold if only `start_with` participants approve it."""
    propose_with_aggregation(context, call.proposal)
    if refusal := why_not_early_start(call, len(call.proposal.proposal.terms.participants or context.members.orgs)):
        raise Rejected(*refusal)
    context.store(start_with_key(context.transaction), StartWith(call.start_with))


def start(context: Context, call: Start) -> None:
    """Start a job as its proposer, with the participants that have approved it."""
    proposed, job = load_job(context, call.job)
    if context.org != proposed.proposer:
        raise Rejected("not-proposer", f"only {proposed.proposer}, who proposed the job, can start it early")
    if job.state is not JobState.PROPOSED:
        raise Rejected("not-proposed", f"the job is {job.state.name.lower()}; only a proposed job can be started")
    needed = start_with(context, call.job)
    if needed is None:
        raise Rejected(
            "needs-all",
            "the job's terms require every participant's approval; withdraw it, and propose it again with start_with "
            "or with fewer participants",
        )
    approved = tuple(sorted(approval.org for approval in job.approvals))
    # An organisation that has left the network since its approval can never contribute.
    count = sum(org in context.members.keys for org in approved)
    if count < needed:
        raise Rejected("too-few-approvals", f"the job's terms need {needed} members' approvals, and it has {count}")
    dropped = [org for org in proposed.terms.participants if org not in approved]
    terms = replace(proposed.terms, participants=approved)
    context.store(proposed_key(call.job), replace(proposed, terms=terms))
    emit(context, "started-without", call.job, 0, ", ".join(dropped))
    begin(context, call.job, terms, replace(job, left_out=tuple(LeftOut(org, NOT_APPROVED) for org in dropped)))
