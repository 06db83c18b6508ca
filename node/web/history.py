"""Ledger pages: blocks, transactions and the data access audit."""

import asyncio
import json
import sys
from asyncio.subprocess import PIPE
from collections.abc import Mapping

from starlette.background import BackgroundTask
from starlette.requests import Request
from starlette.responses import FileResponse, Response

from node.api import InvalidArgument, Member
from node.app.documents.auditfile import own_uses
from node.base.environment import child_environment
from node.web.pages import PageData
from node.web.sessions import may
from node.web.staging import StagingDirectory

LISTED = 50
ENTRIES_SHOWN = 200


async def blocks(member: Member, request: Request) -> PageData:
    """The page `/history`."""
    return PageData("blocks.html", "History", {"blocks": await member.ledger.blocks(LISTED)})


async def block(member: Member, request: Request) -> PageData:
    """The page `/history/blocks/HEIGHT`."""
    height = request.path_params["height"]
    return PageData("block.html", "Block", {"block": await member.ledger.block(height)}, is_live=False)


async def transaction(member: Member, request: Request) -> PageData:
    """The page `/history/transactions/ID`."""
    id_ = request.path_params["transaction"]
    return PageData(
        "transaction.html", "Transaction", {"id": id_, "tx": await member.ledger.transaction(id_)}, is_live=False
    )


async def audit(member: Member, request: Request) -> PageData:
    """The page `/history/audit`: the trail for those who may see it, and the ledger's report on a subject."""
    filters, trail, report = _filters(request), None, None
    if may(request, "audit.trail"):
        async with request.app.state.exports:
            trail = await member.audit.trail(last=ENTRIES_SHOWN, **filters)
    data, org = filters["data"], filters["org"]
    # The trail also takes a file, or both filters at once.
    if (data or org) and (
        trail is None or not data or (not org and await asyncio.to_thread(member.ledger.is_registered, data))
    ):
        options = {"data": data, "org": org, "from": filters["since"], "to": filters["until"]}
        report = json.loads(await run_audit(request, options))
    facts = {"filters": filters, "trail": trail, "audit": report, "uses": report and own_uses(report)}
    return PageData("audit.html", "Data access audit", facts, is_live=False)


async def trail_file(request: Request) -> Response:
    """All matching entries of the audit trail: `/history/audit/trail.csv`."""
    return await trail_csv(request, _filters(request))


async def trail_csv(request: Request, filters: Mapping[str, str]) -> Response:
    """The entries of the audit trail that match the filters of `Audit.export`."""
    member: Member = request.app.state.member
    staging = StagingDirectory()
    try:
        async with request.app.state.exports:
            await member.audit.export(file := staging.path / "audit-trail.csv", **filters)
    except BaseException:
        staging.close()
        raise
    return FileResponse(file, filename=file.name, background=BackgroundTask(staging.close))


async def run_audit(request: Request, subject: Mapping[str, str], *options: str) -> bytes:
    """Run `lepton audit --json` and return its output. Raises `InvalidArgument`.

    It runs in a subprocess because scanning the ledger can be slow and must not block consensus. Audits run one at a
    time, so that a user cannot exhaust the machine.
    """
    folder = request.app.state.folder
    filters = [f"--{name}={value}" for name, value in subject.items() if value]
    command = (sys.executable, "-P", "-m", "node.cli", "--dir", str(folder), "audit", "--json", *filters, *options)
    async with request.app.state.exports:
        process = await asyncio.create_subprocess_exec(*command, stdout=PIPE, stderr=PIPE, env=child_environment())
        out, errors = await process.communicate()
    if process.returncode:
        raise InvalidArgument(errors.decode(errors="replace").removeprefix("lepton: ").strip())
    return out


def _filters(request: Request) -> dict[str, str]:
    return {name: request.query_params.get(name, "").strip() for name in ("data", "org", "person", "since", "until")}
