"""Chooses the score that is shown for a model, and labels it with how it combines the members' rows."""

from collections.abc import Mapping
from typing import Any, Final

from node.app.jobs.terms import Translate
from node.base.ml.metrics import Evaluation
from node.edge.rpc.model_shapes import ModelScore
from node.edge.rpc.shapes import Boosting
from node.learning.spec.job import JobSpec

POOLED: Final = "pooled"
MEAN: Final = "mean"
ROUNDED_MEAN: Final = "rounded_mean"
OWN: Final = "own"
"""The kind of a headline for which no member has shared a score."""
_MEANS_OVER_ROWS: Final = ("accuracy", "log_loss", "mean_error")
"""Weighted by rows, the mean of these built-in metrics is their value on the pooled rows."""


def network_score(
    spec: JobSpec, exact_means: Mapping[str, float], published: float | None, own: Evaluation | None
) -> ModelScore | None:
    """The result of pooled validation, or else the ledger's mean. `own` shows whether the metric is a ratio."""
    metric = spec.selection.name
    if metric not in exact_means:
        return _rounded(metric, published)
    is_ratio = own is not None and metric in own.ratios
    # A program may compute anything under the name of a built-in metric.
    is_mean_over_rows = metric in _MEANS_OVER_ROWS and spec.program is None
    kind = POOLED if is_ratio or is_mean_over_rows else MEAN
    return {"metric": metric, "value": exact_means[metric], "kind": kind}


def tree_score(boosting: Boosting) -> ModelScore | None:
    """A tree job's validation loss, which the members sum over all their rows."""
    if boosting["validation_loss"] is None:
        return None
    metric = f"weighted_{boosting['loss']}" if boosting["is_weighted"] else boosting["loss"]
    return {"metric": metric, "value": boosting["validation_loss"], "kind": POOLED}


def shown_score(entry: Mapping[str, Any], metric: str) -> ModelScore | None:
    """The `score` of a model's JSON. A user from whom that is withheld still gets the ledger's."""
    score: ModelScore | None = entry.get("score")
    if score is not None:
        return score
    # An older server sends the exact means, but no `score`.
    means = (entry.get("pooled_scores") or {}).get("means", {})
    if metric in means:
        return {"metric": metric, "value": means[metric], "kind": MEAN}
    return _rounded(metric, entry["together"])


def kind_text(score: ModelScore, translate: Translate = str.format) -> str:
    """Whether the score is that of the pooled rows, or a mean of the members' scores."""
    if score["kind"] == POOLED:
        return translate("pooled")
    if score["kind"] == MEAN:
        return translate("mean of members")
    if score["kind"] == OWN:
        return translate("your data only")
    return translate("rounded mean of members")


def _rounded(metric: str, published: float | None) -> ModelScore | None:
    return None if published is None else {"metric": metric, "value": published, "kind": ROUNDED_MEAN}
