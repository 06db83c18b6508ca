"""How secure, robust and private jobs wait for missing members, so that an outage does not waste a privacy budget.

- Before `CLOSING`, a round with fewer than `minimum` members returns to `COMMITTING` and readmits every participant
  that is present. Commitments stand, so nobody trains twice.
- `present` adds a member to the cohort in any phase, because quorums may need it. Unless the round is short of members,
  it joins as dropped: it reports like the others, but contributes no update.
- From `CLOSING` on, the contributors never change.
- The job fails only if members that are gone for good make it impossible to continue.
"""

from dataclasses import replace

from node.base.types import OrgId
from node.ledger.contracts.training.data_rights import leave_out
from node.ledger.contracts.training.open_round import OpenRound
from node.ledger.contracts.training.ranges import sums_of
from node.ledger.contracts.training.store import emit
from node.ledger.contracts.training.types import Phase


def regroup(open_: OpenRound) -> None:
    """Return to `COMMITTING` and readmit the members that are present. Fails the job if too few can ever return."""
    open_.job = leave_out(open_.context, open_.id, open_.job, open_.terms.purpose)
    if fail_if_too_few(open_):
        return
    present = {org for org in open_.remaining if org not in open_.job.absent}
    record = open_.round
    cohort = tuple(sorted({*record.cohort, *present}))
    dropped = tuple(org for org in record.dropped if org not in present)
    if (record.phase, record.cohort, record.dropped) != (Phase.COMMITTING, cohort, dropped):
        # A new attempt restarts the deadlines, so that readmitted members have time to train.
        open_.round = replace(
            record, cohort=cohort, dropped=dropped, attempt=record.attempt + 1, candidates=(), ranges=(), prepared=()
        )
        open_.move(Phase.COMMITTING)
    if open_.is_short:
        emit(open_.context, "waiting", open_.id, record.training_round, ", ".join(open_.job.absent))


def join_cohort(open_: OpenRound, member: OrgId) -> None:
    """Let a member that has returned report in the open round."""
    record = open_.round
    if member not in record.cohort:
        open_.round = replace(record, cohort=tuple(sorted((*record.cohort, member))), dropped=(*record.dropped, member))


def fail_if_too_few(open_: OpenRound) -> bool:
    """Fail the job if fewer than `minimum` participants can still take part. Returns whether it did."""
    left, minimum = len(open_.remaining), open_.terms.minimum
    if left < minimum:
        open_.fail(f"only {left} of the participants can still take part and the job asks for {minimum}")
    return left < minimum


def fail_if_result_is_lost(open_: OpenRound) -> None:
    """Fail a closing round whose sums or shares are with members that are gone for good."""
    remaining = set(open_.remaining)
    if any(remaining.isdisjoint(sum_.holders) for sum_ in sums_of(open_.round)):
        open_.fail("every member that holds one of the round's sums has left")
    elif open_.aggregation.secure and len(remaining.intersection(open_.round.candidates)) < open_.terms.minimum - 1:
        open_.fail("too many contributors have left to unmask the round's sum")
