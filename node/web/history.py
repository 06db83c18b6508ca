"""Ledger pages: blocks, transactions and the data access audit."""

import asyncio
import datetime
import json
import sys
from asyncio.subprocess import PIPE
from collections.abc import Mapping
from typing import Any

from starlette.background import BackgroundTask
from starlette.requests import Request
from starlette.responses import FileResponse, Response

from node.api import InvalidArgument, Member
from node.api.audit import UNKNOWN_DATA
from node.api.oversight.audit_entries import detail_rows, subject_text
from node.api.oversight.audit_wording import failure_word, person_text, status_text
from node.app.documents.auditfile import closes_rules, own_uses
from node.app.text.timestamps import iso
from node.base.environment import child_environment
from node.base.messages import Message
from node.web.pages import PageData
from node.web.permissions import without_paths
from node.web.permits import without_options
from node.web.sessions import may
from node.web.staging import StagingDirectory

LISTED = 50
ENTRIES_SHOWN = 200
_WORDING = {
    "unknown_data": UNKNOWN_DATA,
    "iso": iso,
    "subject_text": subject_text,
    "detail_rows": detail_rows,
    "person_text": person_text,
    "status_text": status_text,
    "closes_rules": closes_rules,
    "failure_word": failure_word,
    "without_options": without_options,
}


async def blocks(member: Member, request: Request) -> PageData:
    """The page `/history`."""
    return PageData("blocks.html", "History", {"blocks": await member.ledger.blocks(LISTED)})


async def block(member: Member, request: Request) -> PageData:
    """The page `/history/blocks/HEIGHT`."""
    height = request.path_params["height"]
    shown = await member.ledger.block(height)
    (latest,) = await member.ledger.blocks(1)
    return PageData("block.html", "Block", {"block": shown, "has_next": height < latest["height"]}, is_live=False)


async def transaction(member: Member, request: Request) -> PageData:
    """The page `/history/transactions/ID`."""
    id_ = request.path_params["transaction"]
    return PageData(
        "transaction.html", "Transaction", {"id": id_, "tx": await member.ledger.transaction(id_)}, is_live=False
    )


async def audit(member: Member, request: Request) -> PageData:
    """The page `/history/audit`: the trail for those who may see it, and the ledger's report on a subject."""
    trail = None
    report = None
    error = ""
    try:
        filters = audit_filters(request)
        if may(request, "audit.trail"):
            async with request.app.state.exports:
                trail = await member.audit.trail(last=ENTRIES_SHOWN, **filters)
        report = await _ledger_report(member, request, filters, has_trail=trail is not None)
    except InvalidArgument as invalid:
        error = without_paths(request, str(invalid))
    facts = {
        "filters": _entered(request),
        "error": error,
        "trail": trail,
        "audit": report,
        "uses": report and own_uses(report),
        **_WORDING,
    }
    return PageData("audit.html", "Data access audit", facts, is_live=False)


async def _ledger_report(
    member: Member, request: Request, filters: Mapping[str, str], *, has_trail: bool
) -> dict[str, Any] | None:
    """None without a subject, or if only the trail takes it: a file, or a data set together with an organisation."""
    data = filters["data"]
    org = filters["org"]
    if not (data or org):
        return None
    if has_trail and data and (org or not await asyncio.to_thread(member.ledger.is_registered, data)):
        return None
    since = filters["since"]
    until = filters["until"]
    # The subprocess reports its errors as plain text, which cannot be translated.
    await asyncio.to_thread(member.ledger.check_audit, data=data, org=org, since=since, until=until)
    report: dict[str, Any] = json.loads(
        await run_audit(request, {"data": data, "org": org, "from": since, "to": until})
    )
    return report


async def trail_file(request: Request) -> Response:
    """All matching entries of the audit trail: `/history/audit/trail.csv`."""
    return await trail_csv(request, audit_filters(request))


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


def audit_filters(request: Request) -> dict[str, str]:
    """The form's filters for the client. The form includes its last day, but the client excludes a period's end.

    Raises `InvalidArgument` if the days are in the wrong order.
    """
    filters = _entered(request)
    last = _day(filters["until"])
    if last is None:
        return filters
    first = _day(filters["since"])
    if first is not None and last < first:
        raise InvalidArgument(Message.of("The period is empty, because its last day is before its first."))
    if last == datetime.date.max:
        return {**filters, "until": ""}
    return {**filters, "until": (last + datetime.timedelta(days=1)).isoformat()}


def _day(text: str) -> datetime.date | None:
    try:
        return datetime.date.fromisoformat(text)
    except ValueError:
        return None


def _entered(request: Request) -> dict[str, str]:
    return {name: request.query_params.get(name, "").strip() for name in ("data", "org", "person", "since", "until")}
