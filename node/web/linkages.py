"""The page of a linkage."""

from typing import Any

from starlette.requests import Request

from node.analytics.linkage.messages import QUOTA_MAX
from node.api import InvalidArgument, Member
from node.api.linkage.options import stores_data_set
from node.api.linkage.text import result_sentences
from node.api.reviews.linkage import id_text, who_learns
from node.edge.rpc.linkage_shapes import Linkage
from node.web.decisions import people
from node.web.pages import PageData
from node.web.sessions import may


async def linkage(member: Member, request: Request) -> PageData:
    """The page `/linkages/ID`. Only approvers see this member's own choices and its result."""
    org = (await member.status())["org"]
    details = await member.linkages.get(request.path_params["linkage"])
    shown: dict[str, Any] = {**details}
    results = result_sentences(details)
    if not may(request, "linkages.get"):
        summary = next((one for one in await member.linkages.list() if one["id"] == details["id"]), None)
        if summary is None:
            raise InvalidArgument("Only an approver can see a linkage that is no longer listed.")
        shown = {**summary, "permit": None}
        results = []
    facts = {
        "linkage": shown,
        "org": org,
        "id_text": id_text(details),
        "learns": who_learns(details["purpose"], details["proposer"], details["partner"]),
        "results": results,
        "stores": stores_data_set(details["purpose"], is_proposer=org == details["proposer"]),
        "own": [entry["data"] for entry in await member.data.list() if entry["owner"] == org],
        "ids_max": QUOTA_MAX,
        "agreements": await _agreements_for_repeats(member, details) if org == details["partner"] else [],
        "people": await people(member, request, details["id"], details["proposer"]),
    }
    return PageData("linkage.html", "Linkage", facts)


async def _agreements_for_repeats(member: Member, linkage: Linkage) -> list[dict[str, str]]:
    """The agreements in force between its two members. The review checks whether the chosen one covers the linkage."""
    parties = {linkage["proposer"], linkage["partner"]}
    return [
        {"id": agreement["id"], "title": agreement["title"]}
        for agreement in await member.agreements.list()
        if agreement["state"] == "in force" and parties.issubset(agreement["parties"])
    ]
