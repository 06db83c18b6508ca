"""File downloads and the search endpoint."""

import asyncio
import tempfile
import zipfile
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from starlette.background import BackgroundTask
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import FileResponse, RedirectResponse, Response

from node.analytics.reports.output import Format, render
from node.api import InvalidArgument, Member
from node.base.errors import ExplainedError
from node.web.history import audit_filters, run_audit
from node.web.permissions import require

RESULT_TYPES: dict[Format, str] = {
    "html": "text/html",
    "csv": "text/csv",
    "txt": "text/plain",
    "json": "application/json",
    "svg": "image/svg+xml",
    "xlsx": "application/vnd.openxmlformats-officedocument.spreadsheetml.sheet",
}


async def model(request: Request) -> Response:
    """The model of a training round: `/jobs/ID/models/ROUND`."""
    job = (await request.app.state.member.jobs.get(request.path_params["job"]))["id"]
    name = f"{job}/{request.path_params['training_round']}"
    await require(request, "models.download", {"model": name})
    return await model_file(request, name)


async def model_file(request: Request, name: str) -> Response:
    """The model `JOB` or `JOB/ROUND`. The caller has checked the user's permission."""
    member: Member = request.app.state.member
    job = (await member.jobs.get(name.partition("/")[0]))["id"]
    path = await member.models.file(name)
    request.state.subject = {"job": job, "format": path.suffix[1:]}
    return FileResponse(path, filename=f"{job[:8]}-{path.name}")


async def model_card(request: Request) -> Response:
    """The verifiable card of a job's result: `/jobs/ID/card.html`."""
    checked = await require(request, "model_cards.create", {"job": request.path_params["job"]})
    return await card_file(request, checked["job"])


async def card_file(request: Request, job: str, accept: Sequence[str] = ()) -> Response:
    """The card of a job's result. The caller has checked the user's permission."""
    member: Member = request.app.state.member
    async with request.app.state.exports:
        page = await member.model_cards.create(job, accept=accept)
    request.state.subject = {"job": (await member.jobs.get(job))["id"], "format": "html"}
    return Response(page, media_type="text/html", headers=_attachment(f"card-{job[:8]}.html"))


async def query_result(request: Request) -> Response:
    """A query's result: `/queries/ID/result.FORMAT`. The HTML page is verifiable."""
    if (kind := request.path_params["format"]) not in RESULT_TYPES:
        raise HTTPException(404)
    checked = await require(request, "stats.download", {"query": request.path_params["query"]})
    return await result_file(request, checked["query"], kind)


async def result_file(request: Request, id_: str, kind: Format) -> Response:
    """A finished query's result. The caller has checked the user's permission."""
    member: Member = request.app.state.member
    query = await member.stats.get(id_)
    request.state.subject = {"study": query["study"], "query": query["id"], "format": kind}
    # Otherwise the request would wait for the query.
    if query["state"] in ("waiting", "running"):
        raise InvalidArgument("This query has not finished.")
    result = await member.stats.result(query["id"])
    async with request.app.state.exports:
        content = await asyncio.to_thread(lambda: result.html() if kind == "html" else render(result.report, kind))
    return Response(content, media_type=RESULT_TYPES[kind], headers=_attachment(f"result-{query['id'][:8]}.{kind}"))


async def job_log(request: Request) -> Response:
    """What a job's program printed at this member: `/jobs/ID/log.txt`."""
    member: Member = request.app.state.member
    job = (await member.jobs.get(request.path_params["job"]))["id"]
    request.state.subject = {"job": job}
    text = "".join(f"{line}\n" for line in await member.jobs.logs(job))
    return Response(text, media_type="text/plain", headers=_attachment(f"log-{job[:8]}.txt"))


async def proof(request: Request) -> Response:
    """The proof that a transaction is final: `/history/transactions/ID/proof.json`."""
    member: Member = request.app.state.member
    id_ = request.path_params["transaction"]
    text = await member.ledger.prove_transaction(id_)
    return Response(text, media_type="application/json", headers=_attachment(f"proof-{id_[:8]}.json"))


async def audit(request: Request) -> Response:
    """An audit with its proofs: `/history/audit/file`."""
    filters = audit_filters(request)
    agreement = request.query_params.get("agreement", "")
    return await audit_file(request, filters["data"], filters["org"], agreement, filters["since"], filters["until"])


async def audit_file(
    request: Request, data: str = "", org: str = "", agreement: str = "", since: str = "", until: str = ""
) -> Response:
    """An audit or an agreement's statement. A multi-file audit is sent as a ZIP archive."""
    subject = {"data": data, "org": org, "agreement": agreement, "from": since, "to": until}
    directory = tempfile.TemporaryDirectory(prefix="lepton-audit-")
    try:
        await run_audit(request, subject, f"--out={directory.name}/audit.json")
        file = await asyncio.to_thread(_one_file, Path(directory.name))
    except BaseException:
        directory.cleanup()
        raise
    return FileResponse(file, filename=file.name, background=BackgroundTask(directory.cleanup))


async def search(request: Request) -> Response:
    """Redirect to the page for a height or an id: `/history/search?q=`."""
    member: Member = request.app.state.member
    text = request.query_params.get("q", "").strip().lower()
    if text.isdecimal() and len(text) < 20:
        return RedirectResponse(f"/history/blocks/{int(text)}", 303)
    lookups = (member.jobs.get, "/jobs/"), (member.agreements.get, "/agreements/"), (member.requests.get, "/requests/")
    for get, page in (*lookups, (member.studies.get, "/studies/"), (member.stats.get, "/queries/")) if text else ():
        with suppress(ExplainedError):
            return RedirectResponse(page + (await get(text))["id"], 303)
    if len(text) == 64:
        return RedirectResponse(f"/history/transactions/{text}", 303)
    raise InvalidArgument(
        "No match. Enter a block height, a full transaction ID, or the start of a job, study, query, request or "
        "agreement ID."
    )


def _attachment(name: str) -> dict[str, str]:
    return {"Content-Disposition": f'attachment; filename="{name}"'}


def _one_file(folder: Path) -> Path:
    """The folder's only file, or a ZIP archive if it has several."""
    parts = sorted(folder.iterdir())
    if len(parts) == 1:
        return parts[0]
    archive = folder / "audit.zip"
    with zipfile.ZipFile(archive, "x", zipfile.ZIP_DEFLATED) as packed:
        for part in parts:
            packed.write(part, part.name)
    return archive
