"""The resources page: tasks, offers, leases and usage."""

import asyncio

from starlette.requests import Request

from node.api import Member
from node.api.compute.submission_text import submission_rows
from node.app.text.units import exact_duration, format_duration, format_mb
from node.edge.rpc.inbox_shapes import ids_of
from node.web.pages import PageData
from node.web.sessions import may
from node.web.tasks import listing


async def resources(member: Member, request: Request) -> PageData:
    """The page `/resources`."""
    status, lending, tasks = await asyncio.gather(
        member.status(), member.resources.get(measure=True), listing(request, member)
    )
    awaiting = ids_of(await member.inbox(), "program")
    # Listing them counts as reading them.
    held = await asyncio.to_thread(member.tasks.waiting) if may(request, "tasks.review") else []
    submissions = await member.tasks.submissions() if may(request, "tasks.submissions") else []
    largest = max((max(account["gave"], account["used"]) for account in lending["accounts"].values()), default=0)
    return PageData(
        "resources.html",
        "Resources",
        {
            "org": status["org"],
            "status": status,
            "resources": lending,
            "tasks": tasks,
            "awaiting": [task for task in tasks if task["id"] in awaiting],
            "own_offer": next((offer for offer in lending["offers"] if offer["org"] == status["org"]), None),
            "others": sorted(peer["org"] for peer in status["peers"]),
            # Results that nobody has reviewed may contain rows.
            "held": held,
            "submissions": [(submission, submission_rows(submission)) for submission in submissions],
            "largest": largest,
            "size": format_mb,
            "time": format_duration,
            "exact_time": exact_duration,
        },
    )
