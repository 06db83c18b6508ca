"""Exact jobs whose members chain their sums directly, so that a round is only a checkpoint.

- Every round after round 0 opens in `REDUCING`, without ranges, so it accepts no commitment, sum or `have`.
- It closes when every participant has reported the same `Checkpoint`. Any disagreement fails the job.
- `terms.rounds` limits the sums, not the checkpoints.
- A query's owners must also agree on whether its result is withheld.
"""

from dataclasses import replace

from node.base.types import OrgId
from node.ledger.contracts.contract import Context, Rejected, View
from node.ledger.contracts.training.exact_types import CHAINED_SUMS_MAX, Checkpoint, Ending, Finished
from node.ledger.contracts.training.open_round import load_reported
from node.ledger.contracts.training.phases import ENDINGS_DIFFER, close_round
from node.ledger.contracts.training.state_keys import checkpoint_key, finished_key
from node.ledger.contracts.training.store import checkpoint_of, has_signed_keys, is_chained, is_query, training_round
from node.ledger.contracts.training.types import HaveBy, Phase


def checkpoint(context: Context, call: Checkpoint) -> None:
    """Report that the caller has stored the state after the round's sums."""
    _report(context, call, Ending.FINAL)


def checkpoint_withheld(context: Context, call: Checkpoint) -> None:
    """Like `checkpoint`, for a query's last state that holds a disclosure rule instead of a result."""
    if not (call.is_final and is_query(context, call.job)):
        raise Rejected("not-withheld", "only the last state of a query can be withheld; report it with `checkpoint`")
    _report(context, call, Ending.WITHHELD)


def _report(context: Context, call: Checkpoint, ending: Ending) -> None:
    open_ = load_reported(context, call.job, call.training_round, Phase.REDUCING)
    if not is_chained(context, call.job):
        raise Rejected("not-chained", "only a job that chains its sums has checkpoints")
    if any(report.org == context.org for report in open_.round.haves):
        raise Rejected("already", "you have reported the result of this round")
    previous = checkpoint_of(context, call.job, call.training_round - 1)
    if not 1 <= call.sums - (0 if previous is None else previous.sums) <= CHAINED_SUMS_MAX:
        raise Rejected("bad-sums", f"a checkpoint follows the previous one by 1 to {CHAINED_SUMS_MAX} sums")
    if call.sums + (not call.is_final) > open_.terms.rounds:
        raise Rejected("bad-sums", f"the job must end within {open_.terms.rounds} sums")
    if checkpoint_of(context, call.job, call.training_round) not in (None, call):
        open_.fail("the members report different checkpoints")
        open_.save()
        return
    if call.is_final and has_signed_keys(context, call.job):
        finished = context.load(Finished, finished_key(call.job)) or Finished(ending, ())
        if finished.ending is not ending:
            open_.fail(ENDINGS_DIFFER)
            open_.save()
            return
        context.store(finished_key(call.job), replace(finished, orgs=(*finished.orgs, context.org)))
    context.store(checkpoint_key(call.job, call.training_round), call)
    open_.round = replace(open_.round, haves=(*open_.round.haves, HaveBy(context.org, call.model)))
    if len(open_.round.haves) < len(open_.terms.participants):
        open_.save()
        return
    if call.is_final:
        context.store(finished_key(call.job), Finished(ending, open_.terms.participants))
    close_round(open_, call.model, open_.round.exponent)


def checkpoint_companions(view: View, call: Checkpoint) -> frozenset[OrgId]:
    """The members that have yet to report the checkpoint. All finish its last sum at about the same time."""
    record = training_round(view, call.job, call.training_round)
    if record is None or record.phase is not Phase.REDUCING:
        return frozenset()
    return frozenset(record.cohort) - {report.org for report in record.haves}
