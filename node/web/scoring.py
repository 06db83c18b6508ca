"""Predictions for an upload, and for the member's stored data, which only admins may use."""

import re
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any, Final

from starlette.requests import Request
from starlette.responses import FileResponse, Response

from node.api import InvalidArgument, Member
from node.app.folder.audit_trail import AuditTrail
from node.app.folder.settings import Folder, read_settings
from node.app.folder.vaults import latest_record
from node.base.errors import ExplainedError
from node.base.messages import Message, has_code, is_detail
from node.base.sandbox.sandbox import why_not
from node.base.threads import run_in_thread
from node.learning.program.catalog import is_builtin
from node.learning.spec.job import JobSpec
from node.web.approvals import chosen_rows, stored_choices
from node.web.pages import PageData
from node.web.permissions import without_paths
from node.web.remedies import controls_for
from node.web.row_work import run_worker
from node.web.sessions import may
from node.web.staging import StagingDirectory

CSV_BYTES_MAX: Final = 32 << 20
"""Half of what the client accepts in a reply, which leaves room for JSON's escapes."""
STEM_CHARACTERS_MAX: Final = 50
"""With four bytes for each, a file name is still short enough."""


class NotPredicted(ExplainedError):
    """A prediction failed. `page` has the error beside the filled-in form, which needs the upload with this token."""

    def __init__(self, page: PageData, upload: str) -> None:
        super().__init__(page.facts["why"])
        self.page = page
        self.upload = upload


async def score(
    request: Request,
    member: Member,
    model: str,
    data_set: str,
    keep: Sequence[str] = (),
    threshold: str | None = None,
    accept: Sequence[str] = (),
    **hints: Sequence[str],
) -> dict[str, Any]:
    """Score a data set in the vault, for the HTTP API. `hints` are `read_as`, `missing` and `real`."""
    folder = Folder(request.app.state.folder)
    org = read_settings(folder.root).org_id
    data = data_set if "/" in data_set else f"{org}/{data_set}"
    if await run_in_thread(lambda: latest_record(folder, org, data)) is None:
        raise InvalidArgument(f"the vault has no data set {data}")
    await member.models.file(model)
    # The worker's own entry names only a temporary file.
    await run_in_thread(lambda: AuditTrail(folder).require("data-exported", data=data, model=model, to="HTTP API"))
    with closing(StagingDirectory()) as directory:
        out = directory.path / "scores.csv"
        options = {"keep": keep, "threshold": threshold, "accept": accept, **hints}
        reply = await run_worker(request, "score", model=model, data_set=data, out=out, **options)
        if out.stat().st_size > CSV_BYTES_MAX:
            raise InvalidArgument(
                f"the scores have more than {CSV_BYTES_MAX:,} bytes. Keep fewer columns, or predict on the server"
            )
        return {"csv": (await run_in_thread(out.read_bytes)).decode(), "notes": reply["notes"]}


async def predict(
    request: Request, member: Member, model: str, upload: Path | None = None, stored: str = "", **options: Any
) -> PageData:
    """Predict for the dashboard's form, and keep the file for the user to download. Raises `NotPredicted`."""
    job = await member.jobs.get(model.partition("/")[0])
    spec = JobSpec.from_json(job["recipe"])
    if spec.family.owns_loop:
        # Only these have excluded layers, so no prediction reads any.
        raise InvalidArgument("A training script or Flower app cannot predict here. Download the model instead.")
    if spec.claims_program:
        await _require_allowed_and_sandboxed(member, job["id"])
    form: dict[str, Any] = {"job": job, "model": model, "options": options, "chosen": stored}
    form["stored"] = await stored_choices(member, request)
    try:
        data = await chosen_rows(member, request, upload, stored)
        return await _predictions(request, model, data, options, form)
    except ExplainedError as error:
        why = without_paths(request, str(error))
        facts = {**form, "why": why, "remedies": controls_for(why, "models.predict_here")}
        token = ""
        if upload is not None and not stored:
            token = request.app.state.uploads.token_of(upload)
            facts |= {"upload": token, "file": upload.name}
        # An analyst who gets here has passed the check of its assignment.
        raise NotPredicted(PageData("predict_again.html", "Predict", facts, is_assigned=True), token) from error


async def download(request: Request) -> Response:
    """The file that `predict` has kept for this user: `/predictions/TOKEN`."""
    path = request.app.state.uploads.result(request.state.user, request.path_params["token"])
    request.state.subject = {"file": path.name}
    return FileResponse(path, filename=path.name)


async def _predictions(
    request: Request, model: str, data: str, options: Mapping[str, Any], form: Mapping[str, Any]
) -> PageData:
    with ExitStack() as on_failure:
        directory = on_failure.enter_context(closing(StagingDirectory()))
        out = directory.path / _file_stem(data)
        reply = await run_worker(request, "predict", model=model, data=data, out=out, **options)
        token = request.app.state.uploads.keep_result(request.state.user, directory, reply["file"])
        on_failure.pop_all()
    notes = _shown_notes(request, reply["notes"], options)
    score_notes = [note for note in _shown_notes(request, reply.get("score_notes", ()), options) if note not in notes]
    why_unscored = without_paths(request, reply.get("why_unscored", ""))
    facts = {**reply, "notes": notes, "score_notes": score_notes, "why_unscored": why_unscored}
    facts |= {"token": token, "source": Path(data).name, **form}
    facts["remedies"] = controls_for(why_unscored, "models.predict_here")
    return PageData("predictions.html", "Predictions", facts, is_assigned=True)


def _shown_notes(request: Request, notes: Sequence[str], options: Mapping[str, Any]) -> list[str]:
    shown = [without_paths(request, note) for note in notes if not is_detail(note)]
    if not may(request, "data.notes"):
        shown = _without_approved_codes(shown, options.get("missing", ()))
    # Predicting and scoring both read the file.
    return list(dict.fromkeys(shown))


def _without_approved_codes(notes: Sequence[str], own_codes: Sequence[str]) -> list[str]:
    """The codes of this member's approval apply to everyone's predictions, but are values from the member's data."""
    typed = {pair.rpartition("=")[2].strip() for pair in own_codes}
    shown = []
    for note in notes:
        if has_code(note, "approved-codes-used"):
            shown.append(Message.of("the missing-value codes of this member's approval of the job apply to this file"))
        elif not has_code(note, "hint-unused") or Message(note).fields.get("code") in typed:
            shown.append(note)
    return shown


def _file_stem(data: str) -> str:
    """Such as `new-predictions` for new.xlsx. It keeps only the letters, digits and underscores of that name."""
    words = re.findall(r"\w+", Path(data).stem[:STEM_CHARACTERS_MAX])
    return "-".join([*words, "predictions"])


async def _require_allowed_and_sandboxed(member: Member, job: str) -> None:
    """A click must not run code that nobody has reviewed, or run it outside the sandbox, even with `unconfined`."""
    program = await member.programs.get(job)
    if not member.programs.is_allowed(program):
        raise InvalidArgument("This model's program is not allowed at this member. Ask your administrator to allow it.")
    is_trusted = is_builtin(program) and not program.shared
    if not is_trusted and await run_in_thread(why_not) is not None:
        raise InvalidArgument("This model runs a program, and this server has no sandbox. Download the model instead.")
