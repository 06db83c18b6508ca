"""Prints a job's settings, participants and recipe (columns, model and training), for review before approval."""

import json
from typing import Any

from node.api.shapes import Job
from node.app.authoring.files.about_table import about_rows
from node.app.jobs import waits
from node.app.jobs.progress import reason_of, round_count
from node.app.jobs.selection import why_stopped
from node.app.jobs.terms import (
    constraint_rows,
    count_title,
    describe_terms,
    series_rows,
    sharing_members,
    site_argument_rows,
)
from node.app.text.member_lists import LISTED_MAX, some_of
from node.app.text.units import counted
from node.cli.basics import print_table, suggest
from node.cli.jobs.boosting import activity
from node.cli.jobs.protections import print_protections, print_waived_protections
from node.cli.jobs.status import false_sums, job_state, start_advice, unused_rows, with_advice
from node.learning.spec.job import JobSpec


def print_job(job: Job, org: str, error: str = "") -> None:
    """Print everything about a job except its metrics. `error` is why this member, `org`, cannot train in it."""
    print_table(job["name"], ["", ""], [(name, value) for name, value in _terms(job, org, error) if value])
    print_protections(job["protections"])
    print_waived_protections(job["recipe"])
    columns = ["member", "status", count_title(job), "weight", "data sets"]
    participants = job["participants"]
    if len(participants) > LISTED_MAX:
        participants = sorted(participants, key=lambda org: _status(job, org) in ("contributing", "approved"))
    print_table("participants", columns, [_participant(job, org) for org in participants])
    print_table("recipe", ["", ""], _recipe(job["recipe"], job["id"]))


def _terms(job: Job, org: str, error: str) -> list[tuple[str, object]]:
    reason = reason_of(job)
    return [
        ("id", job["id"]),
        ("purpose", job["purpose"]),
        *about_rows(job.get("about", {})),
        ("keep until", job.get("keep_until") or ""),
        ("proposed by", job["proposer"]),
        ("state", f"{job['state']}: {reason}" if reason else job_state(job)),
        ("stopped", "" if reason else why_stopped(job)),
        ("early start", start_advice(job, org)),
        ("started without", ", ".join(org for org in job["left_out"] if org not in job["participants"])),
        _round(job),
        ("waiting for", some_of(job["awaited"], first=job.get("failing", ()))),
        ("to continue", with_advice(job, waits.vote(job), org)),
        ("failing", with_advice(job, waits.failing(job), org)),
        ("error here", error),
        ("paused", with_advice(job, waits.paused(job), org)),
        *(("false sum", message) for message in false_sums(job)),
        *((topic.lower(), text) for topic, text in describe_terms(job)),
        *series_rows(JobSpec.from_json(job["recipe"])),
        *constraint_rows(JobSpec.from_json(job["recipe"])),
        *site_argument_rows(JobSpec.from_json(job["recipe"])),
        _result(job),
        ("model SHA-256", job["model"]),
        ("model file", job["model_path"]),
        *(("note", note) for note in (*job["notes"], unused_rows(job))),
    ]


def _round(job: Job) -> tuple[str, str]:
    if "evaluation" in job:
        return "training", "none: the job evaluates a finished model"
    if boosting := job.get("boosting"):
        return "boosting round", ", ".join(filter(None, (round_count(job, " of "), activity(job, boosting))))
    phase = f", {job['phase']}" if job["state"] == "training" else ""
    return "training round", f"{job['training_round']} of {job['rounds']}{phase}"


def _result(job: Job) -> tuple[str, object]:
    title = "final model" if job["state"] == "done" else "latest model"
    if not (boosting := job.get("boosting")):
        return title, job["model"] and f"from round {job['model_round']}"
    best = boosting["best_round"]
    if job["state"] == "done" and job["model"] and best is not None:
        return title, f"{counted(best, 'boosting round')} of this job"
    return "best round", best


def _participant(job: Job, org: str) -> tuple[object, ...]:
    # The sums of a tree job count every row alike.
    weights = job["rows"] if (job.get("boosting") or "evaluation" in job) and job["weights"] else job["weights"]
    if job["aggregation"]["rule"] != "fedavg":
        weights = dict.fromkeys(weights, 1)
    weights = {one: weights[one] for one in sharing_members(job) if one in weights}
    decimals = int(len(weights) > LISTED_MAX)
    weight = f"{weights[org] / sum(weights.values()):.{decimals}%}" if org in weights else ""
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
    if org in job["contributors"] and job["state"] != "failed":
        return "contributing"
    return "approved" if org in job["approved"] else "not yet approved"


def _recipe(recipe: Any, job_id: str) -> list[tuple[str, str]]:
    """Every field that applies, so that an approver sees all that the job does. A proposal may contain any JSON."""
    if not isinstance(recipe, dict):
        return [("invalid recipe", _text(recipe))]
    spec = JobSpec.from_json(recipe)
    if spec.claims_program and isinstance(source := recipe["model"].get("source"), str):
        # As a JSON string, a program is unreadable and fills the screen.
        summary = (
            f"{counted(len(source.splitlines()), 'line')}; to review them, run: {suggest('program show')} {job_id[:16]}"
        )
        recipe = recipe | {"model": recipe["model"] | {"source": summary}}
    rows = [
        (name, "\n".join(map(_text, value)) if isinstance(value, list) else _text(value))
        for name, value in recipe.items()
        if name not in spec.placeholders
    ]
    if spec.family.owns_loop and spec.placeholders:
        rows.append(("training", "defined by the program"))
    return rows


def _text(value: Any) -> str:
    if isinstance(value, dict):
        return ", ".join(f"{name} = {json.dumps(item, ensure_ascii=False)}" for name, item in value.items())
    return json.dumps(value, ensure_ascii=False)
