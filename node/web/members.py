"""The members page: members, open motions and join requests."""

import asyncio

from starlette.requests import Request

from node.api import Member
from node.api.shapes import Membership
from node.app.daemon.applicants import not_admitted
from node.app.daemon.joining.invites import code_of
from node.app.text.motions import motion_key, motion_text
from node.app.text.presence import why_shut_out
from node.web.pages import PageData
from node.web.sessions import may


async def members(member: Member, request: Request) -> PageData:
    """The page `/members`."""
    network, status = await asyncio.gather(member.network.members(), member.status())
    waiting = await applicants(member, network) if may(request, "network.admit") else []
    shut_out = why_shut_out(status)
    facts = {
        "network": network,
        "org": status["org"],
        "shut_out": shut_out,
        "can_vote": not shut_out and any(one["org"] == status["org"] and one["votes"] for one in network["members"]),
        "motions": [{**one, "text": motion_text(one), "key": motion_key(one)} for one in network["motions"]],
        "applicants": waiting,
        "roster": status.get("roster"),
    }
    return PageData("members.html", "Members", facts)


async def applicants(member: Member, network: Membership) -> list[dict[str, str]]:
    """The organisations that asked this member to join the network, and have not been admitted."""
    pending = await asyncio.to_thread(member.network.applicants)
    return [
        {"org": entry.card.body.org, "code": code_of(entry.card.body.organisation_key), "file": str(entry.file)}
        for entry in not_admitted(pending, network)
    ]
