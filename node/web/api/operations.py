"""The API's methods that are not just the `node.api` method of the same name."""

from collections.abc import Mapping, Sequence
from dataclasses import asdict, fields
from functools import partial
from pathlib import Path
from typing import Any, Final

from starlette.requests import Request
from starlette.responses import Response

from node.api import InvalidArgument, Member, Outcome
from node.api.data_results import Excluded
from node.api.http.methods import QUERY_WAIT_S
from node.app.folder.audit_trail import AuditTrail
from node.app.folder.settings import Folder
from node.app.operations.statistics import QUERIES
from node.app.operations.table import http_methods
from node.base.threads import run_in_thread
from node.edge.rpc.inbox_shapes import ids_of
from node.web import files, history, scoring, tasks
from node.web.api.replies import outcome_document
from node.web.approvals import offered_paths, usable_data_sets
from node.web.attention import inbox_for
from node.web.decisions import visible_notes
from node.web.dispatch import Handler, method_of
from node.web.staging import staged_text
from node.web.studies import amend


async def _whoami(request: Request, member: Member) -> dict[str, Any]:
    user = request.state.user
    return {
        "name": user.name,
        "org": (await member.status())["org"],
        "roles": sorted(user.roles),
        "studies": sorted(user.studies),
        "methods": [method for method in http_methods() if user.may(method, is_assigned=True)],
    }


async def _waiting(request: Request, member: Member) -> dict[str, Any]:
    inbox = await inbox_for(request, member)
    studies, queries = await member.studies.waiting()
    job_ids = ids_of(inbox, "job")
    jobs = [job for job in await member.jobs.list() if job["id"] in job_ids]
    linkage_ids = ids_of(inbox, "linkage")
    linkages = [linkage for linkage in (await member.status())["linkages_waiting"] if linkage["id"] in linkage_ids]
    return {"studies": studies, "queries": queries, "jobs": jobs, "linkages": linkages, "inbox": inbox}


async def _data_choices(request: Request, member: Member) -> dict[str, list[str]]:
    offered = partial(offered_paths, request.app.state.folder, with_folders=True)
    return {
        "data_sets": await usable_data_sets(member, (await member.status())["org"]),
        "files": await run_in_thread(offered) if request.state.user.may("server.files") else [],
    }


async def _add_data(request: Request, member: Member, files: Sequence[Path] = (), **arguments: Any) -> Outcome:
    if not files:
        raise InvalidArgument("upload the data set's file, and pass it in files")
    return await member.data.add(files[0], **arguments)


async def _rebuild(request: Request, member: Member, **arguments: Any) -> dict[str, Any]:
    documents = {}
    for name, joined in (await member.data.rebuild(**arguments)).items():
        outcome = None if joined.outcome is None else outcome_document(request, joined.outcome)
        documents[name] = {**{field.name: getattr(joined, field.name) for field in fields(joined)}, "outcome": outcome}
    return documents


async def _remove_data(request: Request, member: Member, **arguments: Any) -> dict[str, Any]:
    return asdict(await member.data.remove(**arguments))


async def _exclude(
    request: Request, member: Member, ids: list[str | int] | None = None, files: Sequence[Path] = (), **arguments: Any
) -> dict[str, Any]:
    if (ids is None) == (not files):
        raise InvalidArgument("pass either ids, or one uploaded file of ids in files")
    return _exclusion(request, await member.data.exclude(ids=files[0] if ids is None else ids, **arguments))


def _exclusion(request: Request, excluded: Excluded) -> dict[str, Any]:
    return {
        **{field.name: getattr(excluded, field.name) for field in fields(excluded)},
        "outcome": None if excluded.outcome is None else outcome_document(request, excluded.outcome),
        "also": {name: _exclusion(request, other) for name, other in excluded.also.items()},
    }


async def _erase(request: Request, member: Member, name: str | None = None) -> dict[str, Any]:
    return asdict(await member.data.erase(name))


async def _details(method: str, request: Request, member: Member, **arguments: Any) -> dict[str, Any]:
    details = await method_of(member, method)(**arguments)
    return {**details, "notes": await visible_notes(member, request, details["id"], details["notes"])}


async def _propose_study(request: Request, member: Member, text: str, **options: Any) -> Outcome:
    with staged_text("study.toml", text) as file:
        return await member.studies.propose(file, **options)


async def _amend_study(request: Request, member: Member, text: str | None = None, **changes: Any) -> Outcome:
    if text is None:
        return await amend(request, member, **changes)
    with staged_text("study.toml", text) as file:
        return await amend(request, member, file=file, **changes)


async def _query(method: str, request: Request, member: Member, wait_s: float = QUERY_WAIT_S, **query: Any) -> Any:
    stats = member.stats.within(min(wait_s, QUERY_WAIT_S))
    result = await getattr(stats, method.removeprefix("stats."))(**query)
    if result.id is not None:
        # The guard records only files.
        subject = {"action": method, "study": (await member.stats.get(result.id))["study"], "query": result.id}
        await run_in_thread(partial(AuditTrail(Folder(request.app.state.folder)).require, "result-read", **subject))
    return {"id": result.id, "report": result.report}


async def _propose_job(
    request: Request,
    member: Member,
    job: Mapping[str, Any],
    start: Path | None = None,
    files: Sequence[Path] = (),
    accept: Sequence[str] = (),
) -> Outcome:
    return await member.jobs.propose_prepared(job, start, files, accept=accept)


async def _offer(request: Request, member: Member, text: str | None, **options: Any) -> Outcome:
    if text is None:
        return await member.resources.offer(None)
    with staged_text("offer.toml", text) as file:
        return await member.resources.offer(file, **options)


async def _program(method: str, request: Request, member: Member, job: str) -> dict[str, Any]:
    program = await getattr(member.programs, method)((await member.jobs.get(job))["id"])
    return {"digest": program.digest, "source": program.source, "allowed": member.programs.is_allowed(program)}


async def _result_file(request: Request, member: Member, query: str, format: Any) -> Response:
    return await files.result_file(request, query, format)


async def _trail(request: Request, member: Member, **filters: Any) -> Any:
    async with request.app.state.exports:
        return await member.audit.trail(**filters)


async def _trail_file(request: Request, member: Member, **filters: str) -> Response:
    return await history.trail_csv(request, filters)


HANDLERS: Final[Mapping[str, Handler]] = {
    "member.status": lambda _, member: member.status(),
    "member.whoami": _whoami,
    "member.waiting": _waiting,
    # Cancelling a request doesn't end its call, which could then delete files much later.
    "member.purge": lambda _, member, **arguments: member.purge(**arguments, wait=False),
    "data.choices": _data_choices,
    "data.add": _add_data,
    "data.rebuild": _rebuild,
    "data.remove": _remove_data,
    "data.exclude": _exclude,
    "data.erase": _erase,
    "ledger.statement": lambda request, _, agreement: files.audit_file(request, agreement=agreement),
    "studies.get": partial(_details, "studies.get"),
    "jobs.get": partial(_details, "jobs.get"),
    "studies.propose": _propose_study,
    "studies.amend": _amend_study,
    **{method: partial(_query, method) for method in (*QUERIES, "stats.repeat", "stats.result")},
    "stats.download": _result_file,
    "jobs.propose": _propose_job,
    "programs.get": partial(_program, "get"),
    "programs.allow": partial(_program, "allow"),
    "models.download": lambda request, _, model: files.model_file(request, model),
    "models.score": scoring.score,
    "tasks.list": tasks.listing,
    "tasks.get": tasks.get,
    "tasks.run": tasks.run,
    "tasks.result": tasks.result,
    "tasks.logs": tasks.logs,
    "tasks.download": tasks.download,
    "resources.offer": _offer,
    "audit.trail": _trail,
    "audit.export": _trail_file,
    "model_cards.create": lambda request, _, job, accept=(): files.card_file(request, job, accept),
}
