"""What every approval page shows besides its subject, and the page of what waits for a second approver."""

import asyncio
from typing import Any

from starlette.requests import Request

from node.api import Member
from node.app.consent.lifecycle.sign_off import SignOff
from node.app.folder.settings import Folder
from node.web.pages import PageData
from node.web.sessions import may


async def second_approvals(member: Member, request: Request) -> PageData:
    """The page `/approvals`."""
    return PageData("approvals.html", "Waiting for a second approver", {"waiting": await _waiting(member, request)})


async def people(member: Member, request: Request, subject: str, proposer: str) -> dict[str, Any]:
    """Who may decide on a job, study or query, who already has, and whom they can ask."""
    status, network = await member.status(), await member.network.members()
    count = status.get("approvers", 1)
    has_first = any(first["subject"] == subject for first in status.get("first_approvals", ()))
    waiting = await _waiting(member, request) if has_first and may(request, "approvals.list") else []
    return {
        "needs_two": count > 1,
        "has_first": has_first,
        "waiting": [first for first in waiting if first["subject"] == subject],
        **await asyncio.to_thread(_proposal, request, count, subject),
        "contact": next((entry["contact"] for entry in network["members"] if entry["org"] == proposer), ""),
    }


async def visible_notes(member: Member, request: Request, subject: str, notes: list[str]) -> list[str]:
    """The notes of a job or study if the user may approve it. They can quote the rows that its proposer chose."""
    if not notes or not may(request, "data.notes"):
        return []
    status = await member.status()
    sign_off = SignOff(Folder(request.app.state.folder), status.get("approvers", 1))
    if await asyncio.to_thread(sign_off.is_barred, subject):
        return []
    return notes


async def _waiting(member: Member, request: Request) -> list[dict[str, Any]]:
    approvals = await member.approvals.list()

    def read() -> list[dict[str, Any]]:
        sign_off = SignOff(Folder(request.app.state.folder), 2)
        own = {first.decision.id for first in sign_off.first_approvals.all() if sign_off.is_caller(first.person)}
        return [{**one, **_proposal(request, 2, one["subject"]), "is_first": one["id"] in own} for one in approvals]

    return await asyncio.to_thread(read)


def _proposal(request: Request, count: int, subject: str) -> dict[str, Any]:
    """Whether the user may not approve it as its proposer, and for approvers, which colleague proposed it."""
    sign_off = SignOff(Folder(request.app.state.folder), count)
    colleague = sign_off.proposers.get(subject) if may(request, "approvals.list") else None
    return {"is_own": sign_off.is_barred(subject), "colleague": colleague}
