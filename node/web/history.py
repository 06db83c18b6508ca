"""Ledger pages: blocks, transactions and the data access audit."""

import asyncio
import json
import sys
from asyncio.subprocess import PIPE
from collections.abc import Mapping

from starlette.requests import Request

from node.api import InvalidArgument, Member
from node.base.environment import child_environment
from node.web.pages import PageData

LISTED = 50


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
    """The page `/history/audit`, for a data set or an organisation that the query names."""
    subject = {name: request.query_params.get(name, "").strip() for name in ("data", "org")}
    report = None if not any(subject.values()) else json.loads(await run_audit(request, subject))
    return PageData("audit.html", "Data access audit", {"subject": subject, "audit": report}, is_live=False)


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
