"""Pages for data sets, access requests and agreements."""

import asyncio
from collections.abc import Sequence
from contextlib import suppress

from starlette.requests import Request

from node.api import InvalidArgument, Member
from node.api.cited_documents import new_salt
from node.api.datasets.catalog_overview import overview
from node.api.membership.readers import readers_notes
from node.app.consent.datasets.fetched import is_retired_by_owner
from node.app.consent.datasets.intermediates import intermediates
from node.app.consent.datasets.outdated import derivations_of
from node.app.consent.entries import declines
from node.app.folder.settings import Folder
from node.app.folder.vaults import stored_records, stored_versions
from node.app.text.grant_text import authorized_members, end_text
from node.base.threads import run_in_thread
from node.base.types import OrgId, data_owner
from node.edge.rpc.data_shapes import GrantReview, ListedDataSet
from node.edge.rpc.inbox_shapes import ids_of
from node.ledger.contracts.access import ROW_OPERATIONS
from node.ledger.contracts.agreements import Operation
from node.web.budgets import never_budgeted
from node.web.decisions import people
from node.web.deriving import droppable_columns
from node.web.opt_outs import opt_out_facts
from node.web.pages import PageData
from node.web.request_text import reason_text
from node.web.sessions import may

OPERATIONS = tuple(operation.name.lower() for operation in Operation)


async def data(member: Member, request: Request) -> PageData:
    """The page `/data`."""
    status, sets, requests, agreements = await asyncio.gather(
        member.status(), member.data.list(), member.requests.list(), member.agreements.list()
    )
    org, budgets = status["org"], await member.privacy.show()
    results = await _results(request, org)
    orgs = await _other_members(member, org)
    grants = [grant for data_set in sets for grant in data_set["grants"]]
    return PageData(
        "data.html",
        "Data",
        {
            "org": org,
            "own": [data_set for data_set in sets if data_set["owner"] == org],
            "others": [data_set for data_set in sets if data_set["owner"] != org],
            "stored": await _stored(request, org),
            **await opt_out_facts(member, request, status),
            "retired_copies": await _retired_copies(request, org, sets),
            "grants": grants,
            "uses": await _uses(member, request),
            "traced": await _traced(request, org),
            "results": results,
            "folded": {step for steps in results.values() for step in steps},
            "budgets": budgets,
            "requests": requests,
            "agreements": agreements,
            "contracts": (await member.contracts.list())["contracts"],
            "deletions": ids_of(await member.inbox(), "deletion") if may(request, "data.remove") else (),
            "linkages": await member.linkages.list(),
            "operations": OPERATIONS,
            "orgs": orgs,
            # A suspended or removed member keeps its grants until they are revoked.
            "recipients": sorted({*orgs, *(grant["recipient"] for grant in grants)} - {org}),
            "authorized_members": authorized_members,
            "end_text": end_text,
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
    status = await member.status()
    paused = [f"{status['org']}/{name}" for name in status.get("paused_data", ())]
    facts = {
        "lineage": node,
        "is_paused": node["data"] in paused,
        "columns": await droppable_columns(request, status["org"], node["data"]),
        "is_never_budgeted": node["data"] in await never_budgeted(request, member, status["org"]),
    }
    return PageData("lineage.html", "Lineage", facts, is_live=False)


async def request(member: Member, request: Request) -> PageData:
    """The page `/requests/ID`."""
    access, status = await asyncio.gather(member.requests.get(request.path_params["request"]), member.status())
    org = status["org"]
    was_granted = access["state"] in ("granted", "revoked") and access["status"] not in ("waiting", "refused")
    terms = access["terms"] if was_granted or access["fetches"] else None
    operations = access["operations"] if terms is None else terms["operations"]
    owner = access["data"].partition("/")[0]
    review = None
    obstacle = ""
    if access["state"] == "waiting" and owner == org and may(request, "requests.grant"):
        review, obstacle = await _grant_review(member, access["id"])
    facts = {
        "request": access,
        "org": org,
        "why_text": reason_text(access["why"]),
        "is_not_admitted": access["why"] == declines.NOT_ADMITTED,
        "terms": terms,
        "end_text": end_text,
        "releases_rows": any(Operation[name.upper()] in ROW_OPERATIONS for name in operations),
        "review": review,
        "obstacle": obstacle,
        "readers": await _readers(request, [owner, access["requester"]]),
        "orgs": await _other_members(member, org),
        "people": await people(member, request, access["id"], access["requester"]),
    }
    return PageData("request.html", access["data"], facts)


async def agreement(member: Member, request: Request) -> PageData:
    """The page `/agreements/ID`."""
    terms, status = await asyncio.gather(member.agreements.get(request.path_params["agreement"]), member.status())
    has_own_data = any(data_owner(data) == status["org"] for data in terms["data"])
    is_open = terms["state"] not in ("withdrawn", "expired")
    requests = [one for one in await member.requests.list() if one["terms"]["agreement"] == terms["id"]]
    facts = {
        "agreement": terms,
        "requests": requests,
        "is_open": is_open,
        "may_grant": has_own_data and bool(terms["recipients"]) and is_open,
        "org": status["org"],
        "readers": await _readers(request, terms["parties"]),
        "people": await people(member, request, terms["id"], terms["drafter"]),
    }
    return PageData("agreement.html", terms["title"], facts)


async def agreement_draft(member: Member, request: Request) -> PageData:
    """The page `/agreements/new`."""
    org = (await member.status())["org"]
    facts = {
        "org": org,
        "orgs": await _other_members(member, org),
        "data_sets": await member.data.list(),
        "operations": OPERATIONS,
        "salt": new_salt(),
    }
    return PageData("agreement_draft.html", "Draft an agreement", facts, is_live=False)


async def _grant_review(member: Member, request_id: str) -> tuple[GrantReview | None, str]:
    """What the grant's form offers, if anything, and why the request cannot be granted as it is."""
    try:
        return await member.requests.review(request_id), ""
    except InvalidArgument as error:
        with suppress(InvalidArgument):
            return await member.requests.review(request_id, outside_agreement=True), str(error)
        return None, str(error)


async def _readers(request: Request, parties: list[str]) -> tuple[str, ...]:
    """Who else reads what a page's forms publish. Those that end access ask no question that would say so."""
    return await run_in_thread(lambda: readers_notes(request.app.state.folder, parties))


async def _other_members(member: Member, org: str) -> list[str]:
    return [peer["org"] for peer in (await member.network.members())["members"] if peer["org"] != org]


async def _stored(request: Request, org: str) -> list[str]:
    """The data sets to exclude persons from, including unregistered ones such as the copies that an approval made."""
    if not may(request, "data.exclude"):
        return []
    return list(await run_in_thread(lambda: stored_versions(Folder(request.app.state.folder), OrgId(org))))


async def _retired_copies(request: Request, org: str, sets: Sequence[ListedDataSet]) -> set[tuple[str, int]]:
    """The fetched versions that their owners have said are retired. That is not on the ledger."""
    if not may(request, "sharing.arrivals"):
        return set()

    def read() -> set[tuple[str, int]]:
        folder = Folder(request.app.state.folder)
        fetched = [data_set["data"] for data_set in sets if data_set["here"]]
        return {
            (data, version.number)
            for data in fetched
            for version in stored_records(folder, OrgId(org), data)
            if is_retired_by_owner(folder, OrgId(org), data, version.root)
        }

    return await run_in_thread(read)


async def _traced(request: Request, org: str) -> dict[str, bool]:
    """Whether each data set in the vault is out of date. The ledger lacks some, such as the joins of fetched data."""
    if not may(request, "data.lineage"):
        return {}

    def read() -> dict[str, bool]:
        folder = Folder(request.app.state.folder)
        derivations = derivations_of(folder, OrgId(org))
        outdated = derivations.outdated()
        stored = stored_versions(folder, derivations.org)
        return {name: f"{org}/{name}" in outdated for name, numbers in stored.items() if numbers}

    return await run_in_thread(read)


async def _results(request: Request, org: str) -> dict[str, list[str]]:
    """The intermediate data sets of each result. Like the rest of the lineage, they are not on the ledger."""
    if not may(request, "data.lineage"):
        return {}
    return await run_in_thread(lambda: intermediates(Folder(request.app.state.folder), OrgId(org)))


async def _uses(member: Member, request: Request) -> list[dict[str, object]]:
    """The names of files and unregistered data sets are not on the ledger, so analysts don't see them."""
    hidden = {} if may(request, "audit.trail") or may(request, "studies.approve") else {"data": "\N{EN DASH}"}
    return [{**use, **hidden} for use in await member.audit.approved_uses()]
