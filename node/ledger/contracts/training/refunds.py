"""Counts the rounds in which the participants of a private job commit, and refunds the others when the job ends.

- Every training round costs the same share of the job's cost. Round 0 and the evaluation round reveal nothing.
- A member serves an update only under its commitment on the ledger, so a round without one revealed nothing.
- Every accepted commitment counts, whatever becomes of it. A round's record is no evidence: it can lose commitments,
  and never gets early ones for another base.
- Earlier protocol versions kept no count, so every round that opened under them counts for all participants.
"""

from dataclasses import dataclass

from node.base.types import Digest, OrgId
from node.ledger.contracts import privacy
from node.ledger.contracts.contract import Context
from node.ledger.contracts.training.state_keys import early_key, spent_rounds_key
from node.ledger.contracts.training.store import aggregation_of
from node.ledger.contracts.training.types import EarlyCommits, Job, JobTerms

REFUNDS_SINCE = 3
"""The protocol version from which a job that has started is refunded."""


@dataclass(frozen=True, slots=True)
class RoundCount:
    """In how many training rounds a participant has committed."""

    org: OrgId
    count: int
    last: int
    """The latest of them; 0 if there is none."""


@dataclass(frozen=True, slots=True)
class SpentRounds:
    """The `RoundCount` of every participant of a private job."""

    counts: tuple[RoundCount, ...]


def count_commitment(context: Context, id_: Digest, terms: JobTerms, job: Job, number: int) -> None:
    """Count the caller's commitment to round `number`. Call it before the commitment is stored or can end the job."""
    if _refundable_cost(context, id_) is None or not 1 <= number <= terms.rounds:
        return
    # A member's commitments never go back to an earlier round, so `last` recognizes a repetition.
    counts = tuple(
        RoundCount(entry.org, entry.count + 1, number) if entry.org == context.org and entry.last != number else entry
        for entry in _spent_rounds(context, id_, terms, job).counts
    )
    context.store(spent_rounds_key(id_), SpentRounds(counts))


def start_counting(context: Context, id_: Digest, terms: JobTerms, job: Job) -> None:
    """Store the counts before another round opens, so that it is not taken for one from before the upgrade."""
    if _refundable_cost(context, id_) is not None:
        context.store(spent_rounds_key(id_), _spent_rounds(context, id_, terms, job))


def refund_unused_rounds(context: Context, id_: Digest, terms: JobTerms, job: Job) -> None:
    """Lower each participant's charges to the share of the rounds in which it committed, rounded up.

    This takes no steps from the block's budget: it happens once, and the approvals paid for each data set.
    """
    cost = _refundable_cost(context, id_)
    if cost is None:
        return
    counts = {entry.org: entry.count for entry in _spent_rounds(context, id_, terms, job).counts}
    for approval in job.approvals:
        spent = -(-cost * counts[approval.org] // terms.rounds)
        privacy.settle(context, [dataset.data for dataset in approval.used], id_, approval.org, spent)


def _refundable_cost(context: Context, id_: Digest) -> int | None:
    return aggregation_of(context, id_).privacy_cost if context.protocol >= REFUNDS_SINCE else None


def _spent_rounds(context: Context, id_: Digest, terms: JobTerms, job: Job) -> SpentRounds:
    """The stored counts or, without any, the most that the participants can have committed to so far."""
    stored = context.load(SpentRounds, spent_rounds_key(id_))
    if stored is not None:
        return stored
    early = {commit.org for commit in (context.load(EarlyCommits, early_key(id_)) or EarlyCommits(())).made}
    latest = {org: min(job.training_round + (org in early), terms.rounds) for org in terms.participants}
    return SpentRounds(tuple(RoundCount(org, number, number) for org, number in latest.items()))
