"""The pages of data sets, and of the requests and agreements about them."""

import asyncio

from starlette.requests import Request

from node.api import Member
from node.ledger.contracts.access import ROW_OPERATIONS
from node.ledger.contracts.agreements import Operation
from node.web.pages import Shown

OPERATIONS = tuple(operation.name.lower() for operation in Operation)


async def data(member: Member, request: Request) -> Shown:
    """The page `/data`."""
    status, sets, requests, agreements, network = await asyncio.gather(
        member.status(), member.data.list(), member.requests.list(), member.agreements.list(), member.network.members()
    )
    org = status["org"]
    return Shown(
        "data.html",
        "Data",
        {
            "org": org,
            "own": [one for one in sets if one["owner"] == org],
            "others": [one for one in sets if one["owner"] != org],
            "grants": [grant for one in sets for grant in one["grants"]],
            "requests": requests,
            "agreements": agreements,
            "operations": OPERATIONS,
            "orgs": [one["org"] for one in network["members"] if one["org"] != org],
        },
    )


async def request(member: Member, request: Request) -> Shown:
    """The page `/requests/ID`."""
    found, status = await asyncio.gather(member.requests.get(request.path_params["request"]), member.status())
    releases_rows = Operation[found["operation"].upper()] in ROW_OPERATIONS
    return Shown(
        "request.html", found["data"], {"request": found, "org": status["org"], "releases_rows": releases_rows}
    )


async def agreement(member: Member, request: Request) -> Shown:
    """The page `/agreements/ID`."""
    found, status = await asyncio.gather(member.agreements.get(request.path_params["agreement"]), member.status())
    return Shown("agreement.html", found["title"], {"agreement": found, "org": status["org"]})
