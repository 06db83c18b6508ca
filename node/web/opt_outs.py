"""What the page of data shows about opt-outs that wait for an admin."""

from starlette.requests import Request

from node.api import Member
from node.api.shapes import Status
from node.edge.rpc.inbox_shapes import ids_of
from node.web.attention import inbox_for
from node.web.sessions import may


async def opt_out_facts(member: Member, request: Request, status: Status) -> dict[str, list[str]]:
    """The data sets that are `paused`, wholly or in some versions, and those whose retired versions can be erased."""
    if not may(request, "data.resume"):
        return {"paused": [], "erasures": []}
    inbox = await inbox_for(request, member)

    def names(kind: str) -> list[str]:
        return [data.partition("/")[2] for data in ids_of(inbox, kind)]

    paused = dict.fromkeys([*status.get("paused_data", ()), *names("opt-out")])
    return {"paused": list(paused), "erasures": names("erasure")}
