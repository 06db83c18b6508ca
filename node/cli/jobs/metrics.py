"""Formats a job's evaluation metrics: per member, per round, and side by side with another job."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from node.app.jobs.headline import score_of
from node.app.jobs.model_scores import OWN, kind_text
from node.app.jobs.progress import pooled_losses, round_count
from node.app.jobs.selection import overall_score
from node.base.messages import Message
from node.base.ml.metrics import REPORTED_CLASS_ROWS_MIN, REPORTED_ROWS_MIN, format_metric
from node.cli.basics import console, print_table
from node.cli.jobs.pooled_scores import membership_change, print_pooled
from node.learning.metrics.errors import standard_error, with_error
from node.learning.spec.job import JobSpec

_BARS = "▁▂▃▄▅▆▇█"
DIFFERENT_SCORERS = Message.finding(
    "examples-differ",
    "these models were scored on different examples, because a member was absent or its score was undefined. "
    "The selection may be wrong.",
)
CURVE_ROUNDS_MAX = 40
"""A longer curve would not fit on a line."""
OTHER_METRICS_MAX = 3
"""How many of a program's other metrics follow on a round's line."""
Z_95 = 1.96
"""The z-score of a two-sided 95% confidence interval."""


def metric_name(job: Mapping[str, Any]) -> str:
    """The name of the metric that selects the job's best model."""
    return JobSpec.from_json(job.get("recipe")).selection.title


def rounding_note(job: Mapping[str, Any]) -> str:
    """How coarse the published scores are."""
    grid = "0.02" if JobSpec.from_json(job.get("recipe")).selection.is_proportion else "2%"
    return f"Members round the scores that they publish to steps of {grid} or more. In a tie, the later model wins."


def metric_value(job: Mapping[str, Any], entry: Mapping[str, Any]) -> float | None:
    """A round's metric over all members, or this member's own if there is no overall value."""
    score = score_of(job, entry)
    return None if score is None else score["value"]


def curve(values: Sequence[float | None]) -> str:
    """A sparkline, scaled from the lowest to the highest value."""
    known = [value for value in values if value is not None]
    if not known:
        return ""
    low, spread = min(known), max(known) - min(known)
    return "".join(
        " " if value is None else _BARS[round((value - low) / spread * (len(_BARS) - 1)) if spread else 0]
        for value in values[-CURVE_ROUNDS_MAX:]
    )


def round_line(job: Mapping[str, Any], entry: Mapping[str, Any]) -> str:
    """One round's metric, with a sparkline of the rounds so far: of the overall values, once there are any."""
    so_far = [other for other in job["figures"] if other["training_round"] <= entry["training_round"]]
    history = [overall_score(job, other) for other in so_far]
    if all(overall is None for overall in history):
        history = [metric_value(job, other) for other in so_far]
    line = f"round {entry['training_round']:>3}: {score_text(job, entry)}  {curve(history)}"
    if change := membership_change(job["figures"], entry):
        line = f"{change}\n{line}"
    scores = ", ".join(_own_scores(job, entry))
    return f"{line}  your data: {scores}" if scores else line


def score_text(job: Mapping[str, Any], entry: Mapping[str, Any]) -> str:
    """A round's metric and whose rows it covers, such as `AUC 0.865 (mean of members)`."""
    score = score_of(job, entry)
    if score is None or score["kind"] == OWN:
        return f"{metric_name(job)} {own_score(job, entry['here']) or 'undefined'} (your data only)"
    return f"{metric_name(job)} {format_metric(score['value'])} ({kind_text(score)})"


def own_score(job: Mapping[str, Any], here: Mapping[str, Any] | None, metric: str = "") -> str:
    """This member's unrounded `metric`, by default the job's, with its standard error. Empty if it is undefined."""
    if here is None:
        return ""
    name = metric or JobSpec.from_json(job.get("recipe")).selection.name
    value = here.get("metrics", {}).get(name, here[metric or "headline"])
    if value is None:
        return ""
    return with_error(value, standard_error(name, here, class_count(job)))


def class_count(job: Mapping[str, Any]) -> int:
    """The number of the label's categories; 0 for other labels. A proposal may contain any JSON."""
    match job.get("recipe"):
        case {"label": {"categories": list(categories)}}:
            return len(categories)
    return 0


def _own_scores(job: Mapping[str, Any], entry: Mapping[str, Any]) -> list[str]:
    """This member's scores that `score_text` lacks."""
    if entry["here"] is None:
        return []
    metrics = entry["here"].get("metrics", {})
    main = JobSpec.from_json(job.get("recipe")).selection.name
    scores = [f"{name} {format_metric(value)}" for name, value in metrics.items() if name != main][:OTHER_METRICS_MAX]
    if overall_score(job, entry) is not None and (own := own_score(job, entry["here"])):
        scores.insert(0, f"{metric_name(job)} {own}")
    return scores


def print_metrics(job: Mapping[str, Any]) -> None:
    """Print each member's main metric and this member's full metrics, if any model has been evaluated."""
    entries = job["figures"]
    if not entries:
        return
    result = next((entry for entry in entries if entry["training_round"] == job["model_round"]), entries[-1])
    shown = {entry["training_round"]: entry for entry in (entries[0], result, entries[-1])}
    columns = [f"round {number}{' (result)' if entry is result else ''}" for number, entry in shown.items()]
    orgs = [org for org in job["participants"] if any(org in entry["members"] for entry in shown.values())]
    rows = [
        (org, f"{job['rows'][org]:,}", *(number(entry["members"].get(org)) for entry in shown.values())) for org in orgs
    ]
    total = sum(job["rows"][org] for org in orgs)
    rows.append(("overall", f"{total:,}", *(number(entry["together"]) for entry in shown.values())))
    direction = "" if JobSpec.from_json(job.get("recipe")).selection.maximize else " (lower is better)"
    title = f"{metric_name(job)} on held-out rows{direction}"
    if job.get("pooled_metrics"):
        print_pooled(job)
    elif orgs:
        print_table(title, ["member", "training rows", *columns], rows)
        console.print(rounding_note(job), markup=False, highlight=False, soft_wrap=True)
        if has_different_scorers(shown.values()):
            console.print(DIFFERENT_SCORERS, markup=False, highlight=False, soft_wrap=True)
        if omitted := [org for org in job["participants"] if org in job["rows"] and org not in orgs]:
            console.print(
                f"No published score from {', '.join(omitted)}. A member publishes one only for rounds that it takes "
                f"part in, and only with at least {REPORTED_ROWS_MIN} held-out examples "
                f"({REPORTED_CLASS_ROWS_MIN} of each class).",
                markup=False,
                soft_wrap=True,
            )
    elif any(entry["here"] for entry in shown.values()):
        own = ("your data only", *(number(metric_value(job, entry)) for entry in shown.values()))
        print_table(title, ["no published scores", *columns], [own])
    if result["here"] is not None:
        title = f"round {result['training_round']} model on your {result['here']['rows']:,} held-out rows"
        print_table(title, ["", ""], local_metric_rows(job, result["here"]))


def has_different_scorers(entries: Iterable[Mapping[str, Any]]) -> bool:
    """Whether different members published the scores of these models."""
    return len({frozenset(entry["members"]) for entry in entries if entry.get("is_complete")}) > 1


def local_metric_rows(job: Mapping[str, Any], local: Mapping[str, Any]) -> list[tuple[str, str]]:
    """This member's metrics, with confidence intervals where they can be computed."""
    classes = class_count(job)
    rows = [
        *((name, number(value)) for name, value in local.get("metrics", {}).items()),
        ("AUC", _with_interval(local["auc"], standard_error("auc", local, classes))),
        ("accuracy", _with_interval(local["accuracy"], standard_error("accuracy", local, classes))),
        ("F1", number(local["f1"])),
        ("log loss", number(local["log_loss"])),
        ("calibration error", number(local["calibration_error"])),
        ("R²", number(local["r_squared"])),
        ("mean absolute error", "" if local["mean_error"] is None else f"{local['mean_error']:.4g}"),
    ]
    return [(name, text) for name, text in rows if text]


def comparison_rows(jobs: Sequence[Mapping[str, Any]]) -> list[tuple[str, ...]]:
    """The rows of a table with one column per job."""
    results = [
        next((entry for entry in job["figures"] if entry["training_round"] == job["model_round"]), None) for job in jobs
    ]
    orgs = sorted({org for entry in results if entry is not None for org in entry["members"]})
    local = [
        {} if entry is None or entry["here"] is None else dict(local_metric_rows(job, entry["here"]))
        for job, entry in zip(jobs, results, strict=True)
    ]
    overall = [None if entry is None else overall_score(job, entry) for job, entry in zip(jobs, results, strict=True)]
    # Trees publish no scores.
    scores = [
        ("metric", *("" if job.get("boosting") else metric_name(job) for job in jobs)),
        ("overall", *(map(number, overall))),
    ]
    lines = [
        ("id", *(job["id"][:16] for job in jobs)),
        ("state", *(job["state"] for job in jobs)),
        ("training rounds", *(round_count(job, " of ") for job in jobs)),
        ("final model from round", *map(_result_round, jobs)),
        *(scores if any(not job.get("boosting") for job in jobs) else ()),
        *((org, *(number(None if entry is None else entry["members"].get(org)) for entry in results)) for org in orgs),
    ]
    if any(losses := [pooled_losses(job["boosting"]) if job.get("boosting") else "" for job in jobs]):
        lines.append(("all members' rows", *losses))
    names = dict.fromkeys(name for own in local for name in own)
    return [*lines, *((f"{name} (your data)", *(own.get(name, "") for own in local)) for name in names)]


def _result_round(job: Mapping[str, Any]) -> str:
    """The round of the job's result, which for trees is a boosting round. Empty if this member doesn't know it."""
    if job["model_round"] is None or (boosting := job.get("boosting")) is None:
        return "" if job["model_round"] is None else str(job["model_round"])
    kept = boosting["rounds"] if boosting["best_round"] is None else boosting["best_round"]
    if kept is None:
        return ""
    return f"{kept} ({kept + boosting['inherited']} with earlier jobs)" if boosting["inherited"] else str(kept)


def number(value: float | None) -> str:
    """Format a metric, or return an empty string for None."""
    return "" if value is None else format_metric(value)


def _with_interval(value: float | None, error: float | None) -> str:
    if value is None or error is None:
        return number(value)
    low, high = max(0.0, value - Z_95 * error), min(1.0, value + Z_95 * error)
    return f"{value:.3f} (95% CI {low:.2f} to {high:.2f})"
