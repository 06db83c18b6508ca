"""Shows a job to the person who is asked to approve it: its terms, who takes part, and the whole recipe."""

import json
from typing import Any

from node.api.shapes import Job
from node.cli.common import print_table
from node.cli.jobstatus import UPGRADE_ADVICE, unused_rows


def print_job(job: Job) -> None:
    """Print all that is known of a job but its figures."""
    print_table(job["name"], ["", ""], [(name, value) for name, value in _terms(job) if value])
    columns = ["member", "standing", "training rows", "weight", "data sets"]
    print_table("participants", columns, [_participant(job, org) for org in job["participants"]])
    print_table("recipe", ["", ""], _recipe(job["recipe"]))


def _terms(job: Job) -> list[tuple[str, object]]:
    phase = f", {job['phase']}" if job["state"] == "training" else ""
    return [
        ("id", job["id"]),
        ("purpose", job["purpose"]),
        ("proposed by", job["proposer"]),
        ("state", f"{job['state']}: {job['reason']}" if job["reason"] else job["state"]),
        ("training round", f"{job['training_round']} of {job['rounds']}{phase}"),
        ("waiting for", ", ".join(job["awaited"])),
        ("to continue", job["upgrade_helps"] and UPGRADE_ADVICE),
        ("patience", job["patience"] and f"{job['patience']} training rounds without a better model"),
        ("fewest contributors", job["minimum"]),
        ("late after", f"{job['deadline_ms'] / 1000:g} s without progress"),
        ("largest weight", f"{job['weight_cap']:g} times an even share"),
        ("result", job["model"] and f"the model of training round {job['model_round']}"),
        ("its SHA-256", job["model"]),
        ("its file", job["model_path"]),
        *(("note on your rows", note) for note in (*job["notes"], unused_rows(job))),
    ]


def _participant(job: Job, org: str) -> tuple[object, ...]:
    weight = f"{job['weights'][org] / sum(job['weights'].values()):.0%}" if org in job["weights"] else ""
    data = ", ".join(f"{one['data']} version {one['version']}" for one in job["used"].get(org, ()))
    return org, _standing(job, org), job["rows"].get(org), weight, data


def _standing(job: Job, org: str) -> str:
    if org in job["left_out"]:
        return f"left out: {job['left_out'][org]}"
    if org in job["absent"]:
        return "absent"
    if org in job["awaited"]:
        return "awaited"
    if org in job["contributors"]:
        return "contributes"
    return "approved" if org in job["approved"] else "has not approved"


def _recipe(recipe: Any) -> list[tuple[str, str]]:
    """Every field, since whoever approves answers for what the job does with the rows. Any JSON may be proposed."""
    if not isinstance(recipe, dict):
        return [("cannot be read", _text(recipe))]
    return [
        (name, "\n".join(map(_text, value)) if isinstance(value, list) else _text(value))
        for name, value in recipe.items()
    ]


def _text(value: Any) -> str:
    if isinstance(value, dict):
        return ", ".join(f"{name} = {json.dumps(one, ensure_ascii=False)}" for name, one in value.items())
    return json.dumps(value, ensure_ascii=False)
