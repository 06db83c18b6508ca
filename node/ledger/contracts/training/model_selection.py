"""Best-model selection and early stopping, based on the metrics that members report.

A metric is a model's score on one member's held-out rows, quantized to integer steps. Members evaluate the model that
they start training from, so each model is evaluated in the round after its own.

The best model is the one with the best published score (see `scores`). A job that selected its first model before
protocol version 4 keeps its rule, which gives each member one vote.

A missing metric may mean that the model has diverged. So a member whose metric has only become undefined, as Dice does
without findings, reports `UNDEFINED_STEPS`. That never counts against the model.
"""

import statistics
from collections.abc import Mapping, Sequence

from node.base.ml.metrics import STEPS
from node.base.ml.selection import LOG_STEPS, UNDEFINED_STEPS
from node.base.types import Digest, OrgId
from node.ledger.contracts.contract import Context, Rejected
from node.ledger.contracts.training.aggregation import ROTATION_SINCE
from node.ledger.contracts.training.open_round import is_pooled
from node.ledger.contracts.training.scores import compare
from node.ledger.contracts.training.state_keys import (
    best_key,
    by_score_key,
    discarded_key,
    gain_key,
    holds_out_key,
    metrics_key,
    patience_key,
    scorers_key,
    undefined_key,
)
from node.ledger.contracts.training.store import aggregation_of, emit, is_exact, reporters
from node.ledger.contracts.training.types import (
    Approval,
    Discarded,
    Patience,
    ReportedMetric,
    Reporters,
    RoundMetrics,
    TrainingRound,
    Version,
)

BY_SCORE_SINCE = 4
UNDEFINED_SINCE = 6
TRIMMED_MIN = 4
"""With at least this many members, the earlier rule trims the changes by one at each end."""


def record_metric(context: Context, id_: Digest, training_round: int, org: OrgId, steps: int) -> None:
    """Record a member's metric for this round's model."""
    check_metric(context, id_, org, steps)
    if steps == UNDEFINED_STEPS:
        _add_reporter(context, undefined_key(id_, training_round), org)
        return
    if _lists_scorers(context, id_):
        _add_reporter(context, scorers_key(id_), org)
    key = metrics_key(id_, training_round)
    metrics = context.load(RoundMetrics, key)
    reported = () if metrics is None else metrics.reported
    context.store(key, RoundMetrics((*reported, ReportedMetric(org, steps))))


def check_metric(context: Context, id_: Digest, org: OrgId, steps: int) -> None:
    """Raise `Rejected` if the metric is out of range, or the job publishes none."""
    if aggregation_of(context, id_).privacy_cost is not None:
        raise Rejected("private-job", "a private job publishes no metrics: they are computed without noise")
    if is_exact(context, id_):
        raise Rejected("exact-job", "an exact job publishes no metrics; commit without one")
    if is_pooled(context, id_):
        raise Rejected("pooled-job", "a job that pools its scores publishes no member's own; commit without one")
    if steps == UNDEFINED_STEPS and org in reporters(context, scorers_key(id_)):
        return
    if not (0 <= steps <= STEPS or (context.protocol >= 2 and steps in LOG_STEPS)):
        raise Rejected("bad-figure", f"a figure is between 0 and {STEPS} steps")


def is_evaluated(context: Context, id_: Digest) -> bool:
    """Whether members evaluate the job's models, in which case the final model needs an extra round."""
    return context.get(best_key(id_)) is not None or context.get(holds_out_key(id_)) is not None


def discarded_before(record: TrainingRound) -> int:
    """How many values the previous round has discarded, according to most commitments of a job that rotates."""
    return statistics.median_low([commitment.clipped for commitment in record.commitments] or [0])


def record_discarded(context: Context, id_: Digest, training_round: int) -> None:
    """Record that a round has lost a part of its update, because its sum has wrapped."""
    gain = context.load(Version, gain_key(id_))
    if gain is None or context.get(patience_key(id_)) is None:
        return
    earlier = _discarded_since(context, id_, gain)
    # A round that returns to `COMMITTING` gets here again.
    if training_round > earlier.last_round:
        context.store(discarded_key(id_), Discarded(gain.training_round, earlier.count + 1, training_round))


def select_model(context: Context, id_: Digest, version: Version, approvals: Sequence[Approval]) -> bool:
    """Update the best model, and return whether the job should stop early.

    It stops after `patience` consecutive rounds without improvement. Discarded rounds don't count.
    """
    gain, best = (context.load(Version, key(id_)) for key in (gain_key, best_key))
    metrics = _metrics_of(context, id_, version)
    faulty = aggregation_of(context, id_).aggregation.max_byzantine
    undefined = set(reporters(context, undefined_key(id_, version.training_round)))
    needs_no_score = best is not None and (faulty > 0 or _follows_unscored(context, id_, version, best, undefined))
    # A round that returns to `COMMITTING` gets here again with the same model.
    if best != version and (metrics or needs_no_score):
        if best is None and context.protocol >= BY_SCORE_SINCE:
            context.put(by_score_key(id_), b"")
        at_gain, at_best = _metrics_of(context, id_, gain), _metrics_of(context, id_, best)
        if context.get(by_score_key(id_)) is None:
            has_gained = is_better(metrics, at_gain, faulty)
            is_best = has_gained or _is_no_worse(metrics, at_best, faulty)
        else:
            rows = {approval.org: approval.rows for approval in approvals}
            has_gained = compare(metrics, at_gain, rows, faulty) > 0
            order = compare(metrics, at_best, rows, faulty)
            is_complete = faulty > 0 or at_best.keys() <= metrics.keys() | undefined
            is_best = order > 0 or (order == 0 and is_complete)
        if has_gained:
            gain = version
            context.store(gain_key(id_), gain)
        # Metrics are coarsely quantized. In a tie, prefer the later model, which has usually learned more.
        if is_best:
            context.store(best_key(id_), version)
            emit(context, "best", id_, version.training_round, version.model.hex())
    patience = context.load(Patience, patience_key(id_))
    if patience is None or gain is None:
        return False
    stale = version.training_round - gain.training_round - _discarded_since(context, id_, gain).count
    return stale >= patience.rounds


def is_better(new: Mapping[OrgId, int], best: Mapping[OrgId, int], faulty: int = 0) -> bool:
    """Whether the trimmed mean change is positive among the members that evaluated both models.

    A robust job trims `faulty` changes at each end, so it needs 2 `faulty` + 1 of them. If there are too few to compare
    the models, the new one wins, as in a job without metrics. Otherwise a malicious member could keep an untrained
    model as the result by withholding its reports.
    """
    changes = _changes(new, best, faulty)
    if not faulty and len(changes) >= TRIMMED_MIN:
        changes = changes[1:-1]
    return not changes or sum(changes) > 0


def _discarded_since(context: Context, id_: Digest, gain: Version) -> Discarded:
    stored = context.load(Discarded, discarded_key(id_)) if context.protocol >= ROTATION_SINCE else None
    if stored is None or stored.gain_round != gain.training_round:
        return Discarded(gain.training_round, 0, gain.training_round)
    return stored


def _lists_scorers(context: Context, id_: Digest) -> bool:
    """A job that selected its first model under an earlier protocol version keeps its rule."""
    if context.protocol < UNDEFINED_SINCE:
        return False
    return context.get(scorers_key(id_)) is not None or context.get(best_key(id_)) is None


def _add_reporter(context: Context, key: str, org: OrgId) -> None:
    listed = reporters(context, key)
    if org not in listed:
        context.store(key, Reporters((*listed, org)))


def _follows_unscored(context: Context, id_: Digest, version: Version, best: Version, undefined: set[OrgId]) -> bool:
    """Whether the best model's scores have all become undefined while the job was still improving."""
    if not undefined or not _metrics_of(context, id_, best).keys() <= undefined:
        return False
    between = range(best.training_round + 1, version.training_round)
    return all(context.get(metrics_key(id_, number)) is None for number in between)


def _is_no_worse(new: Mapping[OrgId, int], best: Mapping[OrgId, int], faulty: int) -> bool:
    """Whether every member that evaluated the best model scores the new one at least as high, except `faulty`."""
    if faulty:
        return all(change >= 0 for change in _changes(new, best, faulty))
    return all(org in new and new[org] >= steps for org, steps in best.items())


def _changes(new: Mapping[OrgId, int], best: Mapping[OrgId, int], trimmed: int) -> list[int]:
    changes = sorted(new[org] - best[org] for org in new.keys() & best.keys())
    return changes[trimmed : max(0, len(changes) - trimmed)]


def _metrics_of(context: Context, id_: Digest, version: Version | None) -> dict[OrgId, int]:
    metrics = None if version is None else context.load(RoundMetrics, metrics_key(id_, version.training_round))
    return {} if metrics is None else {metric.org: metric.steps for metric in metrics.reported}
