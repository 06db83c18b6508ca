"""Turns a job file's `pooled_metrics` into the ledger's term, where the job allows it."""

from collections.abc import Sequence

from node.base.messages import Message
from node.base.ml.metrics import REPORTED_ROWS_MIN
from node.learning.spec.job import JobSpec
from node.ledger.contracts.training import Aggregation, JobOptions, JobTerms
from node.ledger.contracts.training.pooling import why_not_pooled


def resolve_pooling(names: Sequence[str], terms: JobTerms, secure: bool) -> tuple[tuple[str, ...], str]:
    """The term, which begins with the job's own metric, and a note if it is dropped. Raises `ValueError`."""
    spec = JobSpec.parse(terms.recipe)
    if not names or not spec.holds_out or spec.claims_privacy:
        return (), ""
    metrics = tuple(dict.fromkeys((spec.selection.name, *names)))
    if why := why_not_pooled(JobOptions(Aggregation(secure=True), holds_out=True, pooled_metrics=metrics)):
        raise ValueError(why)
    known = dict.fromkeys((spec.selection.name, *spec.recipe.label_metrics))
    if not spec.claims_program and (unknown := [name for name in metrics if name not in known]):
        raise ValueError(f"pooled_metrics lists {unknown[0]}, but this job's metrics are {', '.join(known)}")
    if not secure:
        text = Message.of(
            "pooled_metrics is off, because the job is not secure. Each member with {count} validation "
            "examples publishes a rounded score instead.",
            count=REPORTED_ROWS_MIN,
        )
        return (), Message.finding("scores-not-pooled", "{text}", text=text)
    return metrics, ""
