"""A task's page, and what a user may see of its results there and in the HTTP API."""

import asyncio
import json
import re
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Final

from starlette.background import BackgroundTask
from starlette.requests import Request
from starlette.responses import FileResponse, Response

from node.api import InvalidArgument, Member, Outcome
from node.api.compute.archive import archive_name, write_archive
from node.api.shapes import ItemLog, Task, TaskResult
from node.api.tasks import NOT_ENDED
from node.app.folder.settings import Folder
from node.app.tasks.approved_runs import is_withheld
from node.base.messages import Message
from node.base.sandbox.bundle import files_in
from node.base.types import Digest, data_owner
from node.base.work import without_details
from node.edge.rpc.inbox_shapes import ids_of
from node.engine.tasks.items import with_earlier
from node.engine.tasks.store import TaskStore
from node.web.pages import PageData
from node.web.permissions import require, without_paths
from node.web.staging import StagingDirectory, staged_text

FAILURES_SHOWN_MAX: Final = 100
VALUE_CHARACTERS_MAX: Final = 20_000
"""How much of a result's value the page shows. The download has all of it."""
_NOT_SHOWN: Final = Message.of("The reason is shown to the users who may read the task's results.")
_WITHHELD: Final = Message.of(
    "the approval of this run is no longer in force, so its results, files and logs stay on the server"
)
_NOT_ALL_SUCCEEDED: Final = Message.of("not all items succeeded")


async def task_detail(member: Member, request: Request) -> PageData:
    """The page `/tasks/ID`."""
    task = await get(request, member, request.path_params["task"])
    org = (await member.status())["org"]
    is_own = task["owner"] == org
    is_kept = not task["is_purged"] and not await asyncio.to_thread(_is_withheld, request, task["id"])
    end = None
    if is_own and is_kept and _may_read(request, task):
        end = await result(request, member, task["id"])
    value = ""
    if end is not None and end["value"] is not None:
        value = await asyncio.to_thread(json.dumps, end["value"], indent=1, ensure_ascii=False)
    facts = {
        "task": task,
        "is_own": is_own,
        "has_logs": is_kept and (is_own or any(data_owner(data) == org for data in task["data"])),
        "awaits_allowance": task["id"] in ids_of(await member.inbox(), "program"),
        "result": end,
        "value": value[:VALUE_CHARACTERS_MAX],
        "is_value_cut": len(value) > VALUE_CHARACTERS_MAX,
        "failures_max": FAILURES_SHOWN_MAX,
    }
    return PageData("task.html", task["name"], facts, is_assigned=task["id"] in request.state.user.studies)


async def task_logs(member: Member, request: Request) -> PageData:
    """The page `/tasks/ID/logs`: the runs of the first failed items, or with `?item=N`, those of one item."""
    checked = await require(request, "tasks.logs", {"task": request.path_params["task"]})
    task = await get(request, member, checked["task"])
    item = request.query_params.get("item", "").strip()
    if not re.fullmatch("[0-9]{0,9}", item):
        raise InvalidArgument(Message.of("An item's number is a whole number, from 0."))
    runs = await logs(request, member, task["id"], int(item) if item else None)
    return PageData("task_logs.html", "Task logs", {"task": task, "item": item, "runs": runs}, is_live=False)


async def task_program(member: Member, request: Request) -> PageData:
    """The page `/tasks/ID/program`: the source of a task's program, and the form that allows it."""
    task = await get(request, member, request.path_params["task"])
    facts: dict[str, object] = {"task": task, "digest": "", "error": ""}
    try:
        program = await member.programs.get(task["id"])
    except InvalidArgument as error:
        facts["error"] = str(error)
    else:
        facts["digest"] = program.digest
        facts["files"] = {name: text.replace("\r\n", "\n") for name, text in files_in(program.source).items()}
        facts["is_allowed"] = await asyncio.to_thread(member.programs.is_allowed, program)
    return PageData("task_program.html", "Program source", facts, is_live=False)


async def results_file(request: Request) -> Response:
    """An ended task's result and files: `/tasks/ID/results.zip`."""
    checked = await require(request, "tasks.download", {"task": request.path_params["task"]})
    return await download(request, request.app.state.member, checked["task"])


async def run(request: Request, member: Member, text: str, source: str = "", files: Sequence[Path] = ()) -> Outcome:
    """Start a remote user's task. `files` are that user's uploads."""
    with staged_text("task.toml", text) as file:
        return await member.tasks.run_uploaded(file, source, files)


async def get(request: Request, member: Member, task: str) -> Task:
    """A task as the user may see it."""
    return await asyncio.to_thread(_visible, request, await member.tasks.get(task))


async def listing(request: Request, member: Member) -> list[Task]:
    """The recent tasks as the user may see them."""
    tasks = await member.tasks.list()
    return await asyncio.to_thread(lambda: [_visible(request, task) for task in tasks])


async def result(request: Request, member: Member, task: str) -> TaskResult | None:
    """A task's result without the errors that may quote this member's rows. The caller has checked the permission."""
    details = await member.tasks.get(task)
    if (end := await member.tasks.result(details["id"])) is None:
        return None
    if await asyncio.to_thread(_is_withheld, request, details["id"]):
        return _without_outputs(end)
    hides_own = await _hides_own_runs(request, member, details["id"])
    # Errors are redacted where they are stored, but a stored result may predate that.
    if hides_own and end["combining_failed"] is not None:
        end["combining_failed"] = without_details(end["combining_failed"])
    for failure in end["failures"]:
        if hides_own and failure["runner"] == details["owner"]:
            failure["why"] = without_details(failure["why"])
        failure["why"] = without_paths(request, failure["why"])
    if end["combining_failed"] is not None:
        end["combining_failed"] = without_paths(request, end["combining_failed"])
    return end


async def logs(request: Request, member: Member, task: str, item: int | None = None) -> list[ItemLog]:
    """The logs of items, without what may quote this member's rows. The caller has checked the permission."""
    details, org = await member.tasks.get(task), (await member.status())["org"]
    runs = await member.tasks.logs(details["id"], item)
    await _require_approval(request, details["id"])
    # They are left out entirely, because even the fact of a failure may wait for review.
    hides_own = await _hides_own_runs(request, member, details["id"])
    visible = [one for one in runs if not (hides_own and one["runner"] == org)]
    for one in visible:
        one["failure"] = one["failure"] and without_paths(request, one["failure"])
        one["log"] = without_paths(request, one["log"])
    return visible


async def download(request: Request, member: Member, task: str) -> Response:
    """The archive of an ended task. The caller has checked the permission."""
    if (end := await result(request, member, task)) is None:
        raise InvalidArgument(NOT_ENDED)
    await _require_approval(request, end["task"])
    request.state.subject = {"task": end["task"], "format": "zip"}
    # An approver may have accepted a program on data because its `combine` aggregates the values.
    with_values = not await _hides_own_runs(request, member, end["task"])
    directory = StagingDirectory()
    path = directory.path / archive_name(end["task"])

    def write() -> None:
        with path.open("xb") as file:
            write_archive(end, member.tasks.results(end["task"]), file, with_values=with_values)

    with ExitStack() as on_failure:
        on_failure.callback(directory.close)
        async with request.app.state.exports:
            await asyncio.to_thread(write)
        on_failure.pop_all()
    return FileResponse(path, filename=path.name, background=BackgroundTask(directory.close))


def _is_withheld(request: Request, task: str) -> bool:
    return is_withheld(Folder(request.app.state.folder), Digest(bytes.fromhex(task)))


async def _require_approval(request: Request, task: str) -> None:
    if await asyncio.to_thread(_is_withheld, request, task):
        raise InvalidArgument(_WITHHELD)


def _without_outputs(end: TaskResult) -> TaskResult:
    """Only what the ledger shows. Even whether an item has failed depends on the rows."""
    return {
        "task": end["task"],
        "name": end["name"],
        "state": end["state"],
        "why": end["why"],
        "value": None,
        "combining_failed": None,
        "items": {"all": end["items"]["all"], "done": 0},
        "failures": [],
        "runners": {},
        "left_out": {},
        "unreproducible": False,
        "verified": {},
        "rejected": [],
        "unverified_files": [],
        "failed": 0,
        "error": _WITHHELD,
        "warnings": [],
    }


async def _hides_own_runs(request: Request, member: Member, task: str) -> bool:
    """Whether the items that ran at this member may quote its rows, and the user may not read such logs."""
    if request.state.user.may("jobs.logs"):
        return False
    # A retry shows the runs of the earlier tasks too, but lists only the data sets that it reads again.
    task_store = TaskStore(Folder(request.app.state.folder).tasks)
    for id_ in await asyncio.to_thread(with_earlier, task_store, Digest(bytes.fromhex(task))):
        if (await member.tasks.get(id_.hex()))["data"]:
            return True
    return False


def _may_read(request: Request, task: Task) -> bool:
    user = request.state.user
    return bool(user.may("tasks.result", is_assigned=task["id"] in user.studies))


def _visible(request: Request, task: Task) -> Task:
    """Why a member's result was rejected may quote values, and the number of failures depends on them. Blocks."""
    if task["state"] != "active" and _is_withheld(request, task["id"]):
        return {**task, "left_out": {}, "error": _WITHHELD, "collected": None}
    if _may_read(request, task):
        return task
    left_out = dict.fromkeys(task["left_out"], _NOT_SHOWN)
    return {**task, "left_out": left_out, "error": task["error"] and _NOT_ALL_SUCCEEDED}
