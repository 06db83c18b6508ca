"""The pages of a new job: choose the data, choose the label, review the draft, and propose it.

Every submission stores its whole form in the `Draft`, and redirects to the draft's page, which shows any error. The
review is computed from the stored job file, and a job is proposed only as it was reviewed. That file is as untrusted
as a proposal from the HTTP API, and takes the same path.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any, Final, cast

from starlette.requests import Request
from starlette.responses import RedirectResponse, Response

from node.api import InvalidArgument, Member, NotAccepted, Outcome, OutcomeUnknown
from node.api.shapes import Job
from node.app.authoring.files.jobfile import JobFile, Warn, read_job_file
from node.app.authoring.files.program_table import names_local_file
from node.app.jobs.options import options_as_json
from node.app.jobs.protections import TOPICS, describe
from node.base.errors import ExplainedError
from node.base.messages import Message
from node.base.read_hints import HEADER_FINDING, effective_hints, header_hints
from node.base.threads import run_in_thread
from node.learning.spec.columns import Column
from node.learning.spec.job import JobSpec
from node.web import recipes
from node.web.approvals import chosen_rows, stored_choices
from node.web.dispatch import Unconfirmed
from node.web.drafts import Draft
from node.web.i18n import Translations, language_of
from node.web.pages import PageData
from node.web.permissions import without_paths
from node.web.remedies import Control, controls_for
from node.web.row_work import run_worker
from node.web.staging import staged_text

_FILE: Final = "job.toml"


class NotProposed(ExplainedError):
    """A draft was not proposed. The page at `address` says why."""

    def __init__(self, draft: Draft) -> None:
        super().__init__(draft.error)
        self.address = draft.address


async def first_step(member: Member, request: Request) -> PageData:
    """The page `/jobs/new`."""
    return PageData("new_job.html", "New job", {"stored": await stored_choices(member, request)}, is_live=False)


async def label_step(member: Member, request: Request) -> PageData:
    """The page `/jobs/new/TOKEN/label`."""
    draft = _own_draft(request, request.path_params["token"])
    return PageData("new_job_label.html", "New job", await _form(request, member, draft), is_live=False)


async def review_step(member: Member, request: Request) -> PageData:
    """The page `/jobs/new/TOKEN/review`."""
    draft = _own_draft(request, request.path_params["token"])
    if not draft.drafted:
        return await label_step(member, request)
    facts = await _form(request, member, draft)
    numeric = [column for column in draft.drafted["inputs"] if column["kind"] == "numeric"]
    codes = [(column["name"], str(code)) for column in numeric for code in column["missing"]]
    facts["remedies"] += [Control("real", f"{name}={code}", name, code) for name, code in codes]
    remarks = [remark for column in draft.drafted["inputs"] for remark in column["remarks"]]
    advised = controls_for(Message(*draft.drafted["notes"], *remarks), "jobs.new")
    facts["remedies"] += [control for control in advised if control not in facts["remedies"]]
    try:
        facts |= await _review(request, member, draft)
    except ExplainedError as error:
        facts["file_error"] = without_paths(request, str(error))
    return PageData("new_job_review.html", "New job", facts, is_live=False)


async def submit(
    request: Request, member: Member, draft: str = "", upload: Path | None = None, stored: str = "", **form: Any
) -> Response:
    """Begin a draft or change one, and go to its page."""
    if draft and upload is not None:
        return resume(request, _own_draft(request, draft), upload)
    if draft:
        before = _own_draft(request, draft)
    else:
        before = await _begin(request, member, upload, stored, form)
        form.setdefault("participants", before.participants)
    changed = await _change(request, member, before, **form)
    request.app.state.drafts.keep(changed)
    return RedirectResponse(changed.address, 303)


async def propose(request: Request, member: Member, draft: str, **form: Any) -> Outcome:
    """Propose a draft, unless the form changes what the user has reviewed. Raises `NotProposed`."""
    reviewed = _own_draft(request, draft)
    changed = await _change(request, member, reviewed, **form)
    with proposing(request, changed):
        if (changed.text, set(changed.participants)) != (reviewed.text, set(reviewed.participants)):
            raise InvalidArgument("Nothing was proposed yet, because you changed the job. Review it, and propose it.")
        document = await run_in_thread(lambda: _without(_document(changed), changed.without))
        return await member.jobs.propose_prepared(document, accept=form.get("accept", ()))


@contextmanager
def proposing(request: Request, draft: Draft) -> Iterator[None]:
    """Keep a draft unless the block proposes it. Its error, or that of the block, becomes `NotProposed`."""
    drafts = request.app.state.drafts
    drafts.keep(draft)
    if draft.error:
        raise NotProposed(draft)
    try:
        yield
    except ExplainedError as error:
        is_pending = isinstance(error, NotAccepted) and not error.outcome.final
        if is_pending or isinstance(error, Unconfirmed | OutcomeUnknown):
            raise
        drafts.keep(replace(draft, error=without_paths(request, str(error))))
        raise NotProposed(draft) from error
    drafts.remove(draft.token)
    request.app.state.uploads.remove([draft.upload])


def _own_draft(request: Request, token: str) -> Draft:
    draft: Draft = request.app.state.drafts.get(request.state.user, token)
    return draft


def resume(request: Request, draft: Draft, upload: Path) -> Response:
    """Give a draft its file again, which has expired. It may be another one, so only the acceptances are dropped."""
    if not draft.upload:
        raise InvalidArgument("Either upload a file, or choose from the stored data.")
    request.app.state.uploads.remove([draft.upload])
    token = request.app.state.uploads.token_of(upload)
    choices = {name: value for name, value in draft.choices.items() if name not in ("accept", "accept_header")}
    request.app.state.drafts.keep(replace(draft, source=upload.name, upload=token, choices=choices, error=""))
    return RedirectResponse(draft.address, 303)


def needs_upload(request: Request, draft: Draft) -> bool:
    """Whether the draft has failed, and its file has expired."""
    if draft.error and draft.upload:
        try:
            request.app.state.uploads.path(draft.upload)
        except InvalidArgument:
            return True
    return False


async def _begin(request: Request, member: Member, upload: Path | None, stored: str, form: Mapping[str, Any]) -> Draft:
    data = await chosen_rows(member, request, upload, stored)
    token = "" if upload is None else request.app.state.uploads.token_of(upload)
    draft = Draft(request.state.user, Path(data).name, token, stored, (), await voters(member), choices=chosen(form))
    return await _with_columns(request, draft, data)


async def _change(
    request: Request,
    member: Member,
    draft: Draft,
    text: str = "",
    without: Sequence[str] = (),
    participants: Sequence[str] = (),
    discard_edits: bool = False,
    **choices: Any,
) -> Draft:
    """The draft with a form's entries. It is drafted again if the choices have changed, or else has an `error`."""
    hints_before = _hints(draft.choices)
    draft = replace(draft, choices=chosen(choices), error="")
    if text:
        # Only the review's form has these.
        draft = replace(draft, text=text, without=without)
    try:
        if not participants:
            raise InvalidArgument("A job needs at least one participant.")
        draft = replace(draft, participants=participants)
        if "label" not in choices and _hints(draft.choices) != hints_before:
            return await _with_columns(request, draft, await rows_of(request, member, draft))
        if "label" not in choices or (draft.is_current and not discard_edits):
            return draft
        if draft.is_edited and not discard_edits:
            raise InvalidArgument(
                "Drafting again would replace your edits of the job file. Discard them, or undo your other choices."
            )
        return await _draft_again(request, member, draft)
    except ExplainedError as error:
        return replace(draft, error=without_paths(request, str(error)))


async def _draft_again(request: Request, member: Member, draft: Draft) -> Draft:
    data = await rows_of(request, member, draft)
    try:
        drafted = await run_worker(request, "draft", data=data, language=language_of(request), **draft.choices)
    except ExplainedError as error:
        # A format hint may have changed the names.
        with suppress(ExplainedError):
            draft = await _with_columns(request, draft, data)
        return replace(draft, error=without_paths(request, str(error)))
    return replace(draft, drafted={**drafted, "choices": draft.choices}, text=drafted["text"], names=drafted["names"])


async def rows_of(request: Request, member: Member, draft: Draft) -> str:
    """The client's argument for the draft's table. Raises `InvalidArgument`."""
    upload = request.app.state.uploads.path(draft.upload) if draft.upload else None
    return await chosen_rows(member, request, upload, draft.stored)


async def _with_columns(request: Request, draft: Draft, data: str) -> Draft:
    reply = await run_worker(request, "columns", data=data, read_as=_hints(draft.choices))
    return replace(draft, names=reply["names"], notes=reply["notes"])


def chosen(form: Mapping[str, Any]) -> dict[str, Any]:
    """The form with its hints in one order. A control that was ticked comes back in another field."""
    if "read_as" not in form:
        return dict(form)
    return {**form, "read_as": sorted(effective_hints(form["read_as"]))}


def _hints(choices: Mapping[str, Any]) -> list[str]:
    return [*choices.get("read_as", ()), *header_hints(choices.get("accept_header", False))]


async def voters(member: Member) -> list[str]:
    """The members that can take part."""
    return [entry["org"] for entry in (await member.network.members())["members"] if entry["votes"]]


async def _purposes(member: Member, participants: Sequence[str]) -> list[str]:
    descriptions = [entry["description"] for entry in await member.data.list() if entry["owner"] in participants]
    return sorted({one["purpose"] for one in descriptions if one and one["purpose"]})


async def _form(request: Request, member: Member, draft: Draft) -> dict[str, Any]:
    remedies = controls_for(draft.error, "jobs.new")
    return {
        "draft": draft,
        "voters": await voters(member),
        "purposes": await _purposes(member, draft.participants),
        "remedies": remedies,
        "header_finding": HEADER_FINDING,
        "needs_upload": needs_upload(request, draft),
    }


async def _review(request: Request, member: Member, draft: Draft) -> dict[str, Any]:
    """The summary of the job file. Raises `ExplainedError` if that is invalid."""
    protocol = (await member.status())["protocol"]
    warnings: list[str] = []
    job = await run_in_thread(lambda: _as_proposed(_document(draft), protocol, warnings.append))
    spec = JobSpec.from_json(job["recipe"])
    return {
        "job": job,
        "warnings": [without_paths(request, warning) for warning in warnings],
        "recipe": recipes.summarize(spec, Translations(language_of(request))),
        "codes": {column.name: _missing_codes(column) for column in spec.recipe.columns},
        "protections": [(TOPICS[line.topic], line) for line in describe(job)],
    }


def _missing_codes(column: Column) -> list[str]:
    return [f"{code:.15g}" if isinstance(code, float) else str(code) for code in getattr(column, "missing", ())]


def _document(draft: Draft) -> dict[str, Any]:
    with staged_text(_FILE, draft.text) as file:
        document = {"participants": list(draft.participants), **read_job_file(file)}
    if names_local_file(document):
        # The review would read that file on the server.
        raise InvalidArgument("To propose a job with a program's file, use the command line.")
    return document


def _without(document: dict[str, Any], names: Sequence[str]) -> dict[str, Any]:
    match document:
        case {"recipe": {"columns": list(inputs)}} if names:
            kept = [column for column in inputs if not (isinstance(column, dict) and column.get("name") in names)]
            if not kept:
                raise InvalidArgument("A model needs at least one input. Leave out fewer columns.")
            return {**document, "recipe": {**document["recipe"], "columns": kept}}
    return document


def _as_proposed(document: Mapping[str, Any], protocol: int, warn: Warn) -> Job:
    """Those keys of the future job from which its protections follow."""
    file = JobFile.read(Path(_FILE), document, warn)
    proposal = file.proposal(Path(_FILE), len(file.participants), protocol)
    terms = proposal.terms
    spec = JobSpec.parse(terms.recipe)
    job = {
        **options_as_json(proposal.options),
        "state": "proposed",
        "name": terms.name,
        "purpose": terms.purpose,
        "rounds": file.rounds,
        "participants": list(terms.participants),
        "minimum": terms.minimum,
        "recipe": spec.as_json(),
        "privacy": file.privacy and file.privacy.model_dump(),
        "privacy_unit": spec.recipe.privacy_unit,
    }
    return cast(Job, job)
