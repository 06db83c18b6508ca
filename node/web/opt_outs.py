"""What the dashboard shows about an opt-out, and about what it leaves for an admin to do."""

from starlette.requests import Request

from node.api import Member
from node.api.data_results import Excluded, exclusion_summary
from node.api.shapes import Status
from node.base.messages import Message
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


def exclusion_outcome(name: str, result: Excluded) -> list[str]:
    """What an exclusion has removed, and which data sets may still have the persons."""
    results = {name: result, **result.also}
    lines = [exclusion_summary(data, each) for data, each in results.items()]
    for data in result.elsewhere:
        lines.append(
            Message.of(
                "{name} may still have these persons, so it is paused. Exclude them from it too. If it has none of "
                "them, run: {lepton data resume} {name}",
                name=data,
            )
        )
    return lines
