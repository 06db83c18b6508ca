"""Model selection in a secure job that pools its validation scores.

The scores are summed under the masks, so the contract never sees them. Each member computes the selection from the
sums, and reports it with its next commitment. The contract adopts the one that most of a round's commitments report.
"""

import re
from collections import Counter

from node.base.ml.metrics import STEPS
from node.base.ml.pooling import POOLED_METRICS_MAX
from node.base.ml.selection import LOG_STEPS, METRIC_NAME
from node.ledger.contracts.contract import Context, Rejected
from node.ledger.contracts.training.open_round import OpenRound, committed
from node.ledger.contracts.training.options import JobOptions
from node.ledger.contracts.training.protected_types import CommitSelected, Selected, SelectedBy, Selections
from node.ledger.contracts.training.state_keys import best_key, patience_key, selected_key, selections_key
from node.ledger.contracts.training.store import emit, training_round
from node.ledger.contracts.training.types import Version


def why_not_pooled(options: JobOptions) -> str | None:
    """Why a job with these terms cannot have its `pooled_metrics`; None if it can, or has none."""
    names = options.pooled_metrics
    if not names:
        return None
    if not options.aggregation.secure or options.exact or options.privacy_cost is not None or not options.holds_out:
        return "pooled_metrics needs a secure job that averages updates, holds out rows and is not private"
    if not len(set(names)) == len(names) <= POOLED_METRICS_MAX:
        return f"pooled_metrics lists at most {POOLED_METRICS_MAX} different metrics, including the job's own"
    if not all(re.fullmatch(METRIC_NAME, name) for name in names):
        return "a name in pooled_metrics has up to 64 ASCII letters, digits, spaces and _.@/%+()-"
    return None


def record_selection(open_: OpenRound, call: CommitSelected) -> None:
    """Store the caller's report until the round's commitments are complete. Raises `Rejected`."""
    context, number, selected = open_.context, call.commit.commit.training_round, call.selected
    if not open_.is_pooled:
        raise Rejected("not-pooled", "this job does not pool its scores; commit without a selection")
    # A model is scored in the next round's sum, and reported in the round after that.
    if not 0 <= selected.training_round <= min(number - 2, open_.terms.rounds):
        raise Rejected("bad-selection", "the selected model must be one that the members have scored")
    if selected.steps is not None and not (0 <= selected.steps <= STEPS or selected.steps in LOG_STEPS):
        raise Rejected("bad-figure", f"a figure is between 0 and {STEPS} steps")
    if selected.stops and not _has_patience(open_):
        raise Rejected("bad-selection", "a job without patience cannot stop early")
    others = (
        report for report in _reports(context, open_) if (report.org, report.training_round) != (context.org, number)
    )
    # An early commitment is for the round after the open one.
    kept = tuple(report for report in others if report.training_round >= open_.round.training_round)
    report = SelectedBy(context.org, number, call.commit.base, selected)
    context.store(selections_key(open_.id), Selections((*kept, report)))


def adopt_selection(open_: OpenRound) -> bool:
    """Update the best model, and return whether the job should stop early."""
    context, record = open_.context, open_.round
    members = committed(record)
    votes = Counter(
        report.selected
        for report in _reports(context, open_)
        if report.org in members and (report.training_round, report.base) == (record.training_round, record.base)
    )
    selected = next((selected for selected, count in votes.items() if 2 * count > len(members)), None)
    if selected is None:
        return False
    scored = training_round(context, open_.id, selected.training_round)
    assert scored is not None, "the ledger keeps every round"
    assert scored.model is not None, "that round is closed"
    best = Version(selected.training_round, scored.model)
    if context.load(Version, best_key(open_.id)) != best:
        context.store(best_key(open_.id), best)
        emit(context, "best", open_.id, best.training_round, best.model.hex())
    if context.load(Selected, selected_key(open_.id)) != selected:
        context.store(selected_key(open_.id), selected)
    return selected.stops


def _has_patience(open_: OpenRound) -> bool:
    return open_.context.get(patience_key(open_.id)) is not None


def _reports(context: Context, open_: OpenRound) -> tuple[SelectedBy, ...]:
    return (context.load(Selections, selections_key(open_.id)) or Selections(())).reports
