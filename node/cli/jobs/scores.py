"""Prints the result of an evaluation job."""

from node.api.shapes import Job
from node.app.jobs import evaluation_text
from node.base.ml.metrics import REPORTED_ROWS_MIN
from node.cli.basics import print_table, print_text
from node.learning.spec.job import JobSpec


def print_scores(job: Job) -> None:
    """Print each metric's weighted mean and this member's own score, once the evaluation is done."""
    evaluation = job["evaluation"]
    if job["state"] != "done":
        return
    if (scores := evaluation["mean_scores"]) is None:
        print_text("No scores are available here. Only the evaluation's participants and its proposer get them.")
        return
    is_pooled = len(job["participants"]) > 1
    columns = ["metric", "weighted mean" if is_pooled else "score", "examples"]
    rows = [[name, _number(score["mean"]), f"{score['examples']:,}"] for name, score in scores.items()]
    if is_pooled and (here := evaluation["here"]) is not None:
        columns.append("your score")
        for row, name in zip(rows, scores, strict=True):
            row.append(_number(here["metrics"].get(name, here.get(name))))
    print_text(f"Scores at {', '.join(job['participants'])}:")
    print_table("", columns, rows)
    if is_pooled:
        print_text("Each is the mean of the members' scores, weighted by their examples, and not that of pooled rows.")
    settings = JobSpec.from_json(job["recipe"]).evaluation
    if is_pooled and settings is not None and settings.sums_ratios:
        print_text("A metric that `evaluate` returns as (numerator, denominator) is that of the pooled rows, though.")
    if any(score["mean"] is None for score in scores.values()):
        print_text("An undefined metric needs both classes, or is not among those that the model's code returns.")
    if any(0 < score["examples"] < REPORTED_ROWS_MIN for score in scores.values()):
        print_text(f"A score that rests on fewer than {REPORTED_ROWS_MIN} examples is imprecise.")
    for caveat in evaluation_text.caveats(job):
        print_text(caveat.format_map(evaluation_text.text_values(job)))


def _number(value: object) -> str:
    return f"{value:.4g}" if isinstance(value, int | float) else "undefined"
