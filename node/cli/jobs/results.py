"""Says in a few sentences how good a job's model is, and how to use it. `job watch` ends with them."""

from node.api.shapes import Boosting, Job
from node.app.jobs.headline import headline, scored_by
from node.app.jobs.model_scores import OWN
from node.app.jobs.progress import pooled_losses
from node.app.jobs.selection import why_stopped
from node.app.text.units import counted
from node.base.ml.metrics import format_metric
from node.cli.basics import suggest
from node.cli.jobs.boosting import outcome_lines, own_metric
from node.cli.jobs.metrics import metric_name, metric_value, own_score, score_text
from node.learning.spec.families import Feature
from node.learning.spec.job import JobSpec


def result_lines(job: Job) -> list[str]:
    """The scores of the job's result or, until it is done, of its best model so far. Then why it stopped."""
    if "evaluation" in job:
        return []
    if boosting := job.get("boosting"):
        lines = _tree_lines(job, boosting)
    else:
        lines = [*_score_lines(job), why_stopped(job)]
    return [line for line in lines if line]


def usage_lines(job: Job, *, is_remote: bool) -> list[str]:
    """The commands for the model of a job that is done. Empty if this member doesn't have it."""
    id_ = job["id"][:16]
    if is_remote:
        return [f"To save it, run: {suggest('model download')} {id_} --out model.safetensors"]
    if job["model_path"] is None:
        return []
    spec = JobSpec.from_json(job["recipe"])
    if spec.family.supports(Feature.FOLDER):
        return [f"To use it, run: {suggest('model export')} {id_} --out model"]
    if spec.family.owns_loop:
        return [f"To use it, run: {suggest('model export')} {id_} --out model.safetensors"]
    lines = [f"To use it, run: {suggest('model predict')} {id_} --data FILE"]
    if spec.is_forecast:
        lines.append(f"To compare it with naive forecasts, run: {suggest('model evaluate')} {id_}")
    return lines


def _score_lines(job: Job) -> list[str]:
    is_done = job["state"] == "done"
    subject = "The result is the model" if is_done else "The best model so far is that"
    best = headline(job)
    if best is None or best.entry is None:
        return [f"{subject} of round {job['model_round']}."] if is_done and job["model_round"] is not None else []
    if not is_done and best.score["kind"] == OWN:
        subject = "The latest scored model is that"
    entry, number = best.entry, best.entry["training_round"]
    sentence = f"{subject} of round {number}: {score_text(job, entry)}"
    first = job["figures"][0]
    before = metric_value(job, first) if first["training_round"] == 0 else None
    if number and before is not None and scored_by(first) == scored_by(entry):
        sentence += f", from {format_metric(before)} before training"
    if 0 < len(scored_by(entry)) < len(job["participants"]):
        sentence += f", at {len(scored_by(entry))} of {len(job['participants'])} members"
    lines = [f"{sentence}."]
    if best.score["kind"] != OWN and (here := entry["here"]) is not None and (own := own_score(job, here)):
        lines.append(_own_line(here["rows"], metric_name(job), own))
    return lines


def _tree_lines(job: Job, boosting: Boosting) -> list[str]:
    here = boosting["here"]
    if job["state"] == "done":
        lines = outcome_lines(job, boosting)
        here = next((entry["here"] for entry in job["figures"]), None)
    elif losses := pooled_losses(boosting):
        lines = [f"After {counted(boosting['rounds'] or 0, 'boosting round')}: {losses}."]
    else:
        lines = []
    name, key = own_metric(boosting)
    if here is not None and (own := own_score(job, here, key)):
        lines.append(_own_line(here["rows"], name, own))
    return lines


def _own_line(rows: int, metric: str, score: str) -> str:
    legend = " (standard error)" if "±" in score else ""
    return f"On your {counted(rows, 'held-out row')}: {metric} {score}{legend}."
