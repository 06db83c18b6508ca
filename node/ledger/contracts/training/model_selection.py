"""Judges each training round's model by what members report of it, and remembers the best one.

A figure is that of one member's held-out rows, in whole steps. Members report it of the model from which they train, so
that a model is judged in the training round after its own.
"""

from collections.abc import Mapping

from node.base.metrics import STEPS
from node.base.types import Digest, OrgId
from node.ledger.contracts.contract import Context, Rejected
from node.ledger.contracts.training.store import best_key, emit, figures_key, gain_key, holds_out_key, patience_key
from node.ledger.contracts.training.types import Patience, ReportedMetric, RoundMetrics, Version

TRIMMED_MIN = 4
"""From so many members on, the highest and the lowest change do not count, so that no single one decides."""


def record_figure(context: Context, id_: Digest, training_round: int, org: OrgId, steps: int) -> None:
    """Record a member's figure of this training round's model."""
    check_figure(steps)
    key = figures_key(id_, training_round)
    found = context.load(RoundMetrics, key)
    reported = () if found is None else found.reported
    context.store(key, RoundMetrics((*reported, ReportedMetric(org, steps))))


def check_figure(steps: int) -> None:
    """Raises `Rejected` for what is no figure."""
    if not 0 <= steps <= STEPS:
        raise Rejected("bad-figure", f"a figure is between 0 and {STEPS} steps")


def is_judged(context: Context, id_: Digest) -> bool:
    """Whether the members judge the job's models, so that the last one needs a training round of its own for that."""
    return context.get(best_key(id_)) is not None or context.get(holds_out_key(id_)) is not None


def judge(context: Context, id_: Digest, version: Version) -> bool:
    """Compare a model with the best one so far, which it may replace. Returns whether the job should end.

    It should if no model was better for as many training rounds as its proposer wants to wait.
    """
    gain, best = (context.load(Version, key(id_)) for key in (gain_key, best_key))
    if found := _figures_of(context, id_, version):
        if is_better(found, _figures_of(context, id_, gain)):
            gain = version
            context.store(gain_key(id_), gain)
        # Figures move in coarse steps. Of two models that look alike, the later one has usually learned more.
        if gain == version or _is_no_worse(found, _figures_of(context, id_, best)):
            context.store(best_key(id_), version)
            emit(context, "best", id_, version.training_round, version.model.hex())
    patience = context.load(Patience, patience_key(id_))
    return patience is not None and gain is not None and version.training_round - gain.training_round >= patience.rounds


def is_better(new: Mapping[OrgId, int], best: Mapping[OrgId, int]) -> bool:
    """Whether the members' mean change is above zero, of those that judged both models.

    Where nobody did, the new model counts: there is nobody any more to whom the other one is the best.
    """
    changes = sorted(new[org] - best[org] for org in new.keys() & best.keys())
    if not changes:
        return True
    if len(changes) >= TRIMMED_MIN:
        changes = changes[1:-1]
    return sum(changes) > 0


def _is_no_worse(new: Mapping[OrgId, int], best: Mapping[OrgId, int]) -> bool:
    """Whether every member that judged the best model finds the new one at least as good."""
    return all(org in new and new[org] >= steps for org, steps in best.items())


def _figures_of(context: Context, id_: Digest, version: Version | None) -> dict[OrgId, int]:
    found = None if version is None else context.load(RoundMetrics, figures_key(id_, version.training_round))
    return {} if found is None else {figure.org: figure.steps for figure in found.reported}
