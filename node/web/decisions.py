"""What every approval page shows besides its subject, and the page of what waits for a second approver."""

import asyncio
from typing import Any

from starlette.requests import Request

from node.api import Member
from node.app.folder.settings import Folder
from node.app.folder.sign_off import SignOff
from node.operator import OperatorRefusal
from node.web.pages import PageData
from node.web.sessions import may


async def second_approvals(member: Member, request: Request) -> PageData:
    """The page `/approvals`."""
    return PageData("approvals.html", "Waiting for a second approver", {"waiting": await member.approvals.list()})


async def people(member: Member, request: Request, subject: str, proposer: str) -> dict[str, Any]:
    """Who may decide on a job, study or query, who already has, and whom they can ask."""
    status, network = await member.status(), await member.network.members()
    count = status.get("approvers", 1)
    has_first = any(first["subject"] == subject for first in status.get("first_approvals", ()))
    waiting = await member.approvals.list() if has_first and may(request, "approvals.list") else []
    try:
        await asyncio.to_thread(SignOff(Folder(request.app.state.folder), count).require_not_proposer, subject)
    except OperatorRefusal:
        is_own = True
    else:
        is_own = False
    return {
        "needs_two": count > 1,
        "has_first": has_first,
        "waiting": [first for first in waiting if first["subject"] == subject],
        "is_own": is_own,
        "contact": next((entry["contact"] for entry in network["members"] if entry["org"] == proposer), ""),
    }
