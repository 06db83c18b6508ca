"""Pages for data sets, access requests and agreements."""

import asyncio

from starlette.requests import Request

from node.api import Member
from node.api.datasets.catalog_overview import overview
from node.app.consent.datasets.lineage import lineage_of
from node.app.consent.datasets.outdated import Joins
from node.app.folder.settings import Folder
from node.app.folder.vaults import stored_versions
from node.base.threads import run_in_thread
from node.base.types import OrgId
from node.ledger.contracts.access import ROW_OPERATIONS
from node.ledger.contracts.agreements import Operation
from node.web.pages import PageData
from node.web.sessions import may

OPERATIONS = tuple(operation.name.lower() for operation in Operation)


async def data(member: Member, request: Request) -> PageData:
    """The page `/data`."""
    status, sets, requests, agreements, network = await asyncio.gather(
        member.status(), member.data.list(), member.requests.list(), member.agreements.list(), member.network.members()
    )
    org, budgets = status["org"], await member.privacy.show()
    return PageData(
        "data.html",
        "Data",
        {
            "org": org,
            "own": [data_set for data_set in sets if data_set["owner"] == org],
            "others": [data_set for data_set in sets if data_set["owner"] != org],
            "stored": await _stored(request, org),
            "grants": [grant for data_set in sets for grant in data_set["grants"]],
            "uses": await _uses(member, request),
            "traced": await _traced(request, org),
            "budgets": budgets,
            "requests": requests,
            "agreements": agreements,
            "linkages": await member.linkages.list(),
            "operations": OPERATIONS,
            "orgs": [peer["org"] for peer in network["members"] if peer["org"] != org],
        },
    )


async def catalog(member: Member, request: Request) -> PageData:
    """The page `/data/catalog`."""
    word = request.query_params.get("word", "")
    listed = await member.data.catalog(word)
    facts = {"word": word, "overview": await run_in_thread(lambda: overview(listed)), "truncated": listed["truncated"]}
    return PageData("catalog.html", "Data catalog", facts, is_live=False)


async def lineage(member: Member, request: Request) -> PageData:
    """The page `/data/lineage?data=NAME`."""
    node = await member.data.lineage(request.query_params.get("data", ""))
    return PageData("lineage.html", "Lineage", {"lineage": node}, is_live=False)


async def request(member: Member, request: Request) -> PageData:
    """The page `/requests/ID`."""
    access, status = await asyncio.gather(member.requests.get(request.path_params["request"]), member.status())
    releases_rows = Operation[access["operation"].upper()] in ROW_OPERATIONS
    return PageData(
        "request.html", access["data"], {"request": access, "org": status["org"], "releases_rows": releases_rows}
    )


async def agreement(member: Member, request: Request) -> PageData:
    """The page `/agreements/ID`."""
    terms, status = await asyncio.gather(member.agreements.get(request.path_params["agreement"]), member.status())
    return PageData("agreement.html", terms["title"], {"agreement": terms, "org": status["org"]})


async def _stored(request: Request, org: str) -> list[str]:
    """The data sets to exclude persons from, including unregistered ones such as the copies that an approval made."""
    if not may(request, "data.exclude"):
        return []
    return list(await run_in_thread(lambda: stored_versions(Folder(request.app.state.folder), OrgId(org))))


async def _traced(request: Request, org: str) -> dict[str, bool]:
    """Whether each data set in the vault is out of date. The ledger lacks some, such as the joins of fetched data."""
    if not may(request, "data.lineage"):
        return {}

    def read() -> dict[str, bool]:
        folder = Folder(request.app.state.folder)
        joins = Joins(folder, OrgId(org), lineage_of(folder))
        outdated = joins.outdated()
        stored = stored_versions(folder, joins.org)
        return {name: f"{org}/{name}" in outdated for name, numbers in stored.items() if numbers}

    return await run_in_thread(read)


async def _uses(member: Member, request: Request) -> list[dict[str, object]]:
    """The names of files and unregistered data sets are not on the ledger, so analysts don't see them."""
    hidden = {} if may(request, "audit.trail") or may(request, "studies.approve") else {"data": "\N{EN DASH}"}
    return [{**use, **hidden} for use in await member.audit.approved_uses()]
