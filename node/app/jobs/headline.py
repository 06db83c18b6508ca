"""The one score that `lepton job show`, a job's page and the overview give for a job, from its JSON."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from node.app.jobs.model_scores import OWN, shown_score, tree_score
from node.app.jobs.progress import format_loss
from node.base.ml.metrics import format_metric
from node.edge.rpc.model_shapes import ModelScore
from node.edge.rpc.shapes import Job
from node.learning.spec.job import JobSpec


@dataclass(frozen=True, slots=True)
class Headline:
    """The score of a job's result or, until it is done, of its best model so far."""

    score: ModelScore
    value: str
    """Formatted."""
    entry: Mapping[str, Any] | None = None
    """The model's entry in `figures`. None for trees."""


def headline(job: Job) -> Headline | None:
    """The pooled score if there is one, then the members' mean, then this member's own. A failed job has none."""
    if job["state"] == "failed" or "evaluation" in job:
        return None
    if boosting := job.get("boosting"):
        loss = tree_score(boosting)
        return None if loss is None else Headline(loss, format_loss(loss["value"]))
    entry = _result(job) if job["state"] == "done" else _best_so_far(job)
    if entry is None or (score := score_of(job, entry)) is None:
        return None
    return Headline(score, format_metric(score["value"]), entry)


def score_of(job: Mapping[str, Any], entry: Mapping[str, Any]) -> ModelScore | None:
    """The score of an entry in `figures` over all members, or else on this member's rows."""
    metric = JobSpec.from_json(job.get("recipe")).selection.name
    if (score := shown_score(entry, metric)) is not None:
        return score
    if entry["here"] is None or entry["here"]["headline"] is None:
        return None
    return {"metric": metric, "value": entry["here"]["headline"], "kind": OWN}


def scored_by(entry: Mapping[str, Any]) -> set[str]:
    """The members whose rows a model's overall score covers, as far as this member knows."""
    return set((entry.get("pooled_scores") or entry)["members"])


def _result(job: Job) -> Mapping[str, Any] | None:
    return next((entry for entry in job["figures"] if entry["training_round"] == job["model_round"]), None)


def _best_so_far(job: Job) -> Mapping[str, Any] | None:
    """The model that a stop would make the result.

    If only this member knows the scores, they select no model, so this returns the latest one.
    """
    scored = [(entry, score) for entry in job["figures"] if entry["is_complete"] and (score := score_of(job, entry))]
    if not scored:
        return None
    latest, latest_score = scored[-1]
    return latest if latest_score["kind"] == OWN else _result(job)
