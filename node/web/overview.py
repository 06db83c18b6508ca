"""The overview page: what waits for the user, running work, the latest results, and member connections."""

from dataclasses import replace
from typing import Any

from starlette.requests import Request

from node.api import Member
from node.api.shapes import JobSummary, Membership, Status
from node.app.text.member_lists import offline_members
from node.app.text.presence import presence_of, why_shut_out
from node.web.attention import decisions, self_check, warnings
from node.web.connection_failures import connection_failure
from node.web.i18n import Translations, language_of
from node.web.outcomes import own_score, result_score, without_exact_metrics
from node.web.pages import PageData
from node.web.permissions import is_assigned, without_paths
from node.web.rounds import read_timings
from node.web.sessions import may

ACTIVE = ("proposed", "preparing", "training")
LISTED_MAX = 4
"""How many ended jobs, active studies and running tasks the page lists."""


async def now(member: Member, request: Request) -> PageData:
    """The page `/`."""
    # Sequential on purpose: these run in the daemon's process, where tasks would only queue behind other work.
    status, jobs, network = await member.status(), await member.jobs.list(), await member.network.members()
    running = [job for job in jobs if job["state"] in ACTIVE]
    ended = [job for job in jobs if job["state"] not in ACTIVE][:LISTED_MAX]
    studies, tasks = await member.studies.list(), await member.tasks.list()
    attention = [
        replace(need, facts={name: without_paths(request, str(fact)) for name, fact in need.facts.items()})
        for need in warnings(status, with_details=may(request, "jobs.logs"))
    ]
    attention += self_check(status, with_details=may(request, "server.files"))
    if may(request, "member.waiting"):
        attention += await decisions(request, member)
    return PageData(
        "now.html",
        status["org"],
        {
            "status": status,
            "shut_out": why_shut_out(status),
            "presence": presence_of(status),
            "needs": attention,
            "jobs": running,
            "timings": await read_timings(request.app.state.folder, [job["id"] for job in running]),
            "ended": [await _result(member, request, job) for job in ended],
            "studies": [study for study in studies if study["state"] in ("proposed", "active")][:LISTED_MAX],
            "tasks": [task for task in tasks if task["state"] == "active"][:LISTED_MAX],
            "has_trained": bool(jobs),
            "members": _members(status, network),
            "offline": offline_members(status),
        },
    )


async def _result(member: Member, request: Request, job: JobSummary) -> dict[str, Any]:
    """An ended job with the scores that the user may see."""
    if job["model"] is None:
        return {"job": job, "scores": []}
    details = await member.jobs.get(job["id"])
    if not may(request, "jobs.metrics", is_assigned=await is_assigned(request, "job", job["id"])):
        details = without_exact_metrics(details)
    translate = Translations(language_of(request))
    # Trees and other models have different scores over all members, but the same one on this member's rows.
    scores = dict.fromkeys((result_score(details, translate), own_score(details, translate)))
    return {"job": job, "scores": [score for score in scores if score is not None]}


def _members(status: Status, network: Membership) -> list[dict[str, Any]]:
    """Each organisation's state and its connection to this member. Offline members come first."""
    peers = {peer["org"]: peer for peer in status["peers"]}
    offline = offline_members(status)
    current = [member for member in network["members"] if member["state"] != "removed"]
    return [
        {
            "org": member["org"],
            "state": member["state"],
            "is_self": member["org"] == status["org"],
            "peer": peers.get(member["org"]),
            "failure": connection_failure(peers[member["org"]].get("failure")) if member["org"] in peers else "",
            "doing": status["progress"].get(member["org"], ""),
        }
        for member in sorted(current, key=lambda member: member["org"] not in offline)
    ]
