"""Prints a job's settings, participants and recipe (columns, model and training), for review before approval."""

import json
from typing import Any

from node.api.shapes import Aggregation, Boosting, Job
from node.app.common.units import counted
from node.app.jobs.progress import reason_of, round_count
from node.cli.basics import print_table
from node.cli.boosting import activity
from node.cli.jobprotections import print_protections, print_waived_protections
from node.cli.jobstatus import UPGRADE_ADVICE, failing, false_sums, job_state, paused, start_advice, unused_rows
from node.learning.spec.job import JobSpec
from node.learning.spec.privacy import count_heading


def print_job(job: Job, error: str = "") -> None:
    """Print everything about a job except its metrics. `error` is why this member cannot train in it."""
    print_table(job["name"], ["", ""], [(name, value) for name, value in _terms(job, error) if value])
    print_protections(job["protections"])
    print_waived_protections(job["recipe"])
    recipe = job["recipe"] if isinstance(job["recipe"], dict) else {}
    is_private, holds_out = bool(recipe.get("privacy")), bool(recipe.get("held_out"))
    count = count_heading(job.get("privacy_unit"), is_private=is_private, holds_out=holds_out)
    columns = ["member", "status", count, "weight", "data sets"]
    print_table("participants", columns, [_participant(job, org) for org in job["participants"]])
    print_table("recipe", ["", ""], _recipe(job["recipe"], job["id"]))


def _terms(job: Job, error: str) -> list[tuple[str, object]]:
    phase, reason = f", {job['phase']}" if job["state"] == "training" else "", reason_of(job)
    terms: list[tuple[str, object]] = [
        ("id", job["id"]),
        ("purpose", job["purpose"]),
        ("proposed by", job["proposer"]),
        ("state", f"{job['state']}: {reason}" if reason else job_state(job)),
        ("early start", start_advice(job)),
        ("started without", ", ".join(org for org in job["left_out"] if org not in job["participants"])),
        ("training round", f"{job['training_round']} of {job['rounds']}{phase}"),
        ("waiting for", ", ".join(job["awaited"])),
        ("to continue", job["upgrade_helps"] and UPGRADE_ADVICE),
        ("failing", failing(job)),
        ("error here", error),
        ("paused", paused(job)),
        *(("false sum", message) for message in false_sums(job)),
        ("aggregation", _aggregation(job["aggregation"])),
        ("early stopping", job["patience"] and f"after {counted(job['patience'], 'round')} without improvement"),
        ("minimum contributors", job["minimum"]),
        ("timeout", f"{job['deadline_ms'] / 1000:g} s without progress"),
        ("weight cap", f"{job['weight_cap']:g} times an equal share"),
        ("final model", job["model"] and f"from round {job['model_round']}"),
        ("model SHA-256", job["model"]),
        ("model file", job["model_path"]),
        *(("note", note) for note in (*job["notes"], unused_rows(job))),
    ]
    replaced = _tree_terms(job, boosting) if (boosting := job.get("boosting")) else {}
    return [replaced.get(name, (name, value)) for name, value in terms]


def _tree_terms(job: Job, boosting: Boosting) -> dict[str, tuple[str, object]]:
    """The rows that differ for a tree job, by the name of the row that they replace."""
    patience, best = boosting["patience"], boosting["best_round"]
    count = ", ".join(filter(None, (round_count(job, " of "), activity(job, boosting))))
    model = ("final model", job["model"] and f"{counted(best or 0, 'boosting round')} of this job")
    return {
        "training round": ("boosting round", count),
        "aggregation": ("aggregation", "exact sums of histograms, over all participants"),
        "early stopping": (
            "early stopping",
            patience and f"after {counted(patience, 'boosting round')} without a lower validation loss",
        ),
        "timeout": ("timeout", "none: the job waits for a missing participant"),
        "weight cap": ("weight cap", None),
        "final model": model if job["model"] and best is not None else ("best round", best),
    }


def _aggregation(aggregation: Aggregation) -> str:
    parts = [aggregation["rule"], "8-bit updates" if aggregation["bits"] == 8 else "full precision"]
    if aggregation["momentum"]:
        parts.append(f"server momentum {aggregation['momentum']:g}")
    if aggregation["max_update"]:
        parts.append(f"max_update {aggregation['max_update']:g}")
    return ", ".join(parts)


def _participant(job: Job, org: str) -> tuple[object, ...]:
    # The sums of a tree job count every row alike.
    weights = job["rows"] if job.get("boosting") and job["weights"] else job["weights"]
    weight = f"{weights[org] / sum(weights.values()):.0%}" if org in weights else ""
    data = ", ".join(f"{used['data']} version {used['version']}" for used in job["used"].get(org, ()))
    return org, _status(job, org), job["rows"].get(org), weight, data


def _status(job: Job, org: str) -> str:
    if org in job["left_out"]:
        return f"removed: {job['left_out'][org]}"
    if org in job.get("failing", ()):
        return "training failed"
    if org in job["absent"]:
        return "absent"
    if org in job["awaited"]:
        return "pending"
    if org in job["contributors"]:
        return "contributing"
    return "approved" if org in job["approved"] else "not yet approved"


def _recipe(recipe: Any, job_id: str) -> list[tuple[str, str]]:
    """Every field that applies, so that an approver sees all that the job does. A proposal may contain any JSON."""
    if not isinstance(recipe, dict):
        return [("invalid recipe", _text(recipe))]
    spec = JobSpec.from_json(recipe)
    if spec.claims_program and isinstance(source := recipe["model"].get("source"), str):
        # As a JSON string, a program is unreadable and fills the screen.
        summary = f"{counted(len(source.splitlines()), 'line')}; to review them, run: lepton program show {job_id[:16]}"
        recipe = recipe | {"model": recipe["model"] | {"source": summary}}
    return [
        (name, "\n".join(map(_text, value)) if isinstance(value, list) else _text(value))
        for name, value in recipe.items()
        if name not in spec.placeholders
    ] + [("training", "defined by the program")] * (spec.has_own_loop and bool(spec.placeholders))


def _text(value: Any) -> str:
    if isinstance(value, dict):
        return ", ".join(f"{name} = {json.dumps(item, ensure_ascii=False)}" for name, item in value.items())
    return json.dumps(value, ensure_ascii=False)
