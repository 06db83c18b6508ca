"""A job's progress as its users count it: in training rounds, or in boosting rounds if it trains trees."""

from collections.abc import Mapping
from typing import Any, Final

from node.app.text.units import counted
from node.base.ml.metrics import format_metric
from node.edge.rpc import shapes

_LOSS_NAMES: Final = {"log_loss": "log loss", "rmse": "RMSE"}


def rounds_of(job: Mapping[str, Any]) -> tuple[int | None, int]:
    """The job's round and its limit. The round of a started tree job is None unless this member takes part."""
    if (boosting := job["boosting"]) is None:
        return job["training_round"], job["rounds"]
    has_begun = job["training_round"] > 1
    return 0 if boosting["rounds"] is None and not has_begun else boosting["rounds"], boosting["rounds_max"]


def result_round(job: Mapping[str, Any]) -> int | None:
    """The round of a job's result. For trees, the last boosting round that it keeps, which only participants know."""
    number: int | None = job["boosting"]["best_round"] if job["boosting"] and job["model"] else job["model_round"]
    return number


def round_count(job: Mapping[str, Any], separator: str = "/") -> str:
    """Such as `37/400`, or `up to 400` if this member doesn't know the round."""
    number, limit = rounds_of(job)
    return f"up to {limit}" if number is None else f"{number}{separator}{limit}"


def pooled_losses(boosting: shapes.Boosting) -> str:
    """Such as `log loss 0.3010 (training), 0.3220 (validation)`; empty before the first."""
    losses = {"training": boosting["training_loss"], "validation": boosting["validation_loss"]}
    parts = [f"{format_loss(loss)} ({rows})" for rows, loss in losses.items() if loss is not None]
    return f"{loss_name(boosting['loss'], is_weighted=boosting['is_weighted'])} {', '.join(parts)}" if parts else ""


def loss_name(loss: str, *, is_weighted: bool) -> str:
    """Such as `weighted log loss`. Unlike a member's own metrics, pooled losses count sample and class weights."""
    return f"weighted {_LOSS_NAMES[loss]}" if is_weighted else _LOSS_NAMES[loss]


def format_loss(loss: float | None) -> str:
    """A pooled loss, with enough digits to show the gain of a few rounds; empty for None."""
    if loss is None:
        return ""
    return f"{loss:.4f}" if 0.01 <= loss < 100 else f"{loss:,.1f}" if 100 <= loss < 1e9 else format_metric(loss)


def early_stop(boosting: shapes.Boosting) -> str:
    """Why a tree job that is done has fewer rounds than its limit; empty if it didn't stop early."""
    if not boosting["stopped_early"]:
        return ""
    patience = boosting["patience"]
    if patience is None or (boosting["rounds"] or 0) - (boosting["best_round"] or 0) < patience:
        return "stopped early: the model has reached its size limit"
    return f"stopped early: no lower validation loss for {counted(patience, 'boosting round')}"


def reason_of(job: Mapping[str, Any]) -> str:
    """Why the job ended, including an early stop, which the ledger doesn't record for trees."""
    return job["reason"] or (early_stop(job["boosting"]) if job.get("boosting") else "")
