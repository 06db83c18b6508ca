"""The page that shows who may use this member's data now."""

from starlette.requests import Request

from node.api import Member
from node.api.oversight.permit_text import expiry_text, limits_text
from node.web.pages import PageData
from node.web.permissions import require_role


async def permits(member: Member, request: Request) -> PageData:
    """The page `/permits`. `?all=yes` adds ended permits and pinned keys, and `?id=ID` shows one in full."""
    notices: list[str] = []
    shows_all = "all" in request.query_params
    id_ = request.query_params.get("id")
    details = None
    if id_:
        require_role(request, "permits.show")
        details = await member.permits.show(id_)
    async with Member(request.app.state.folder, say=notices.append) as reader:
        listed = await reader.permits.list(all=shows_all or details is not None)
    if details is not None:
        listed = [permit for permit in listed if permit["id"] == details["id"]]
    facts = {
        "permits": listed,
        "details": details,
        "shows_all": shows_all,
        "notices": notices,
        "limits": limits_text,
        "expiry_text": expiry_text,
    }
    return PageData("permits.html", "Permits", facts)
