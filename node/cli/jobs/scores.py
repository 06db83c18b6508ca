"""Prints the result of an evaluation job."""

from node.api.shapes import Job
from node.app.jobs import evaluation_text
from node.cli.basics import print_table, print_text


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
    for sentence in evaluation_text.score_notes(job):
        print_text(sentence)


def _number(value: object) -> str:
    return f"{value:.4g}" if isinstance(value, int | float) else "undefined"
