"""Training pages: the job list, and a job's learning curves, contributors and models."""

import asyncio
import json
from typing import Any

from starlette.requests import Request

from node.api import Member
from node.api.job_files import format_bytes
from node.app.jobs.protections import TOPICS, describe
from node.base.errors import ExplainedError
from node.base.selection import metric_title, selection_of
from node.learning.spec.recipe import custom_program_in
from node.operator import DaemonRefused
from node.web.pages import PageData

GRID_ROUNDS_MAX = 60
"""The width of the contributor grid. Longer jobs show only their latest rounds."""


async def job_list(member: Member, request: Request) -> PageData:
    """The page `/jobs`."""
    return PageData("jobs.html", "Training jobs", {"jobs": await member.jobs.list()})


async def job_detail(member: Member, request: Request) -> PageData:
    """The page `/jobs/ID`."""
    id_ = request.path_params["job"]
    job, versions, status, data = await asyncio.gather(
        member.jobs.get(id_), member.models.list(id_), member.status(), member.data.list()
    )
    is_worked_on = status["worked_on"] == job["id"]
    usable = [entry["data"] for entry in data if entry["owner"] == status["org"] or entry["here"]]
    is_asked = job["state"] == "proposed" and status["org"] in set(job["participants"]) - set(job["approved"])
    program = custom_program_in(json.dumps(job["recipe"]).encode())
    return PageData(
        "job.html",
        job["name"],
        {
            "job": job,
            "org": status["org"],
            "usable": usable,
            "folders": member.programs.data_folders() if program and not job["recipe"].get("columns") else [],
            "download": format_bytes(sum(program.shared.values())) if is_asked and program and program.shared else "",
            "protections": [(TOPICS[line.topic], line) for line in describe(job)],
            "charges": await _charges(member, job["id"], usable) if is_asked else [],
            "program": await _program_to_review(member, job, status["org"]),
            "measure": metric_title(job["recipe"]),
            "other_metrics": _other_metrics(job),
            "versions": versions[::-1],
            "result": next(
                (version for version in versions if version["is_result"] and version["training_round"] > 0), None
            ),
            "grid": _grid(job, versions),
            "curves": _curves(job) or (_losses(status) if is_worked_on else None),
            "is_evaluated": any(entry["training_round"] > 0 for entry in job["figures"]),
            "holds_out": isinstance(job["recipe"], dict) and bool(job["recipe"].get("held_out")),
            "progress": sorted(status["progress"].items()) if is_worked_on else [],
            "trouble": status["trouble"] if is_worked_on else "",
            "notes": [*job["notes"], *(status["notes"] if is_worked_on else ())],
        },
    )


async def _charges(member: Member, job: str, data_sets: list[str]) -> list[tuple[str, str]]:
    """For each of the data sets that has a privacy budget, what approving would charge, or why it would fail."""
    charges = []
    for data_set in sorted({budget["data"] for budget in await member.privacy.show()}.intersection(data_sets)):
        try:
            charges.append((data_set, await member.privacy.charge_summary(job, data_set)))
        except DaemonRefused as refusal:
            charges.append((data_set, str(refusal)))
    return charges


async def _program_to_review(member: Member, job: dict[str, Any], org: str) -> str | None:
    """The source of the job's program, if this member has to allow it before it can take part."""
    if job["state"] != "proposed" or org not in job["participants"]:
        return None
    try:
        program = await member.programs.get(job["id"])
    except ExplainedError:
        # The job has no program, or a recipe that nobody can approve.
        return None
    if member.programs.is_allowed(program):
        return None
    # Bidirectional control characters could make the displayed code differ from what runs.
    return "".join(
        char if char.isprintable() or char in "\n\t" else "\N{REPLACEMENT CHARACTER}" for char in program.source
    )


def _other_metrics(job: dict[str, Any]) -> list[str]:
    """The names of the program's metrics that don't select the best model. Only this member knows their values."""
    names = (name for entry in job["figures"] if entry["here"] for name in entry["here"].get("metrics", ()))
    selected = selection_of(job["recipe"]).name
    return [name for name in dict.fromkeys(names) if name != selected]


def _curves(job: dict[str, Any]) -> dict[str, Any] | None:
    """The metrics per round, for `page.js` to plot. None if no model was evaluated."""
    # The model of round 0 is untrained.
    entries = [entry for entry in job["figures"] if entry["training_round"] > 0]
    if not entries:
        return None
    orgs = [org for org in job["participants"] if any(org in entry["members"] for entry in entries)]
    return {
        "rounds": [entry["training_round"] for entry in entries],
        "together": [entry["together"] for entry in entries],
        "here": [None if entry["here"] is None else entry["here"]["headline"] for entry in entries],
        "members": {org: [entry["members"].get(org) for entry in entries] for org in orgs},
    }


def _losses(status: dict[str, Any]) -> dict[str, Any] | None:
    """The local training loss per round, plotted when the job has no held-out data."""
    losses = {int(number): loss for number, loss in status["losses"].items()}
    if not losses:
        return None
    return {"rounds": list(losses), "together": [None] * len(losses), "here": list(losses.values()), "members": {}}


def _grid(job: dict[str, Any], versions: list[dict[str, Any]]) -> dict[str, Any]:
    """The contributor grid: an SVG path per member, with a unit square for each round that it contributed to."""
    # Round 0 is preprocessing and has no contributors.
    rounds = {
        version["training_round"]: version["contributors"] for version in versions if version["training_round"] > 0
    }
    if job["training_round"] > 0 and job["phase"] not in (None, "closed"):
        rounds.setdefault(job["training_round"], job["contributors"])
    last = max(rounds, default=0)
    first = max(1, last - GRID_ROUNDS_MAX + 1)
    shown = range(first, max(last, min(job["rounds"], first + GRID_ROUNDS_MAX - 1)) + 1)
    return {
        "first": first,
        "last": shown[-1],
        "rows": [
            {
                "org": org,
                "path": "".join(
                    f"M{at}.1 0h.8v1h-.8z" for at, number in enumerate(shown) if org in rounds.get(number, ())
                ),
                "count": sum(org in rounds.get(number, ()) for number in shown),
                "of": sum(number in rounds for number in shown),
            }
            for org in job["participants"]
        ],
    }
