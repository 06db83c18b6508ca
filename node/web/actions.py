"""Form handling: maps dashboard forms to methods of the Python client, or to one of the `HANDLERS`.

A form posts to `/do/TOPIC.METHOD`, and may have only the fields that the operation's row declares. If the client asks
for confirmation, the prompt is shown with a button that resubmits the fields along with a digest of the prompt. A slow
action continues behind a page that waits for it, and reloading a page doesn't repeat its action.
"""

import hashlib
from collections.abc import Awaitable, Mapping
from functools import cache, partial
from typing import Any, NotRequired
from urllib.parse import parse_qsl, quote, urlencode

from pydantic import ConfigDict, TypeAdapter, ValidationError, with_config
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import RedirectResponse, Response

from node.api import InvalidArgument, Question
from node.api.data_results import Excluded, Removed, exclusion_summary
from node.api.http.shapes import document
from node.api.joining import Invited
from node.api.network import Vote
from node.api.oversight.purging import summary
from node.app.operations.table import OPERATIONS, form_actions
from node.base.errors import EXPLAINED, describe_errors
from node.base.messages import Message
from node.edge.rpc import AWAITS_SECOND, DaemonRefused, Outcome
from node.web import drafting, scoring
from node.web.api.calls import CallRefused, Calls, Change, Running
from node.web.dispatch import Handler, Unconfirmed, digest_of, perform, review_without_paths
from node.web.pages import PageData, Pages
from node.web.permissions import Forbidden, require_role, without_paths
from node.web.remedies import controls_for
from node.web.uploads import Uploads

LOGGED_FIELDS = frozenset(
    ("job", "model", "which", "data_set", "data", "name", "to", "request", "agreement", "lease", "task", "release")
) | {"org", "card", "motion", "study", "query", "approval", "permit", "subject", "linkage", "submission", "stored"}
"""The fields that identify what an action applies to."""
LOGGED_CHARACTERS_MAX = 200
FORM_BYTES_MAX = 1 << 20
SEEN, BACK, LIST, UPLOAD = "_seen", "_back", "[]", "@"
"""`SEEN` and `BACK` are reserved fields: the digest of the confirmed prompt, and the page to return to. `LIST` and
`UPLOAD` are field name suffixes that mark list arguments and upload tokens."""
KEY = "_key"
"""The field with the submission's idempotency key, which `page.js` adds."""
REQUIRED = "_required"
"""A field that names a group of checkboxes, of which at least one must be ticked."""
LINES = "[lines]"
"""The suffix of a field that has a list argument's items on separate lines."""
PAIR = "[="
"""The field `ARGUMENT[=NAME]` adds the item `NAME=VALUE` to a list argument, unless it is empty."""
EITHER = "_either:"
"""The radio buttons `_either:ITEM` have the name of the list argument that gets the item as their value."""
HANDLERS: Mapping[str, Handler] = {
    "jobs.new": drafting.submit,
    "jobs.propose_draft": drafting.propose,
    "models.predict_here": scoring.predict,
}
"""The forms that are not a method of the client. They may return a page or a redirect."""
JOB_PROPOSALS = ("jobs.propose", "jobs.propose_draft", "jobs.propose_again", "jobs.continue_from", "jobs.evaluate")
APPROVALS = ("jobs.approve", "approvals.confirm")
"""A browser is redirected to the results of these, so that Back and reload don't ask to resubmit the form. The job's
own page cannot take their place: it lacks some notes of an approval, such as how the data was read."""


class Actions:
    """The actions of one member's dashboard."""

    def __init__(self, pages: Pages, uploads: Uploads, calls: Calls) -> None:
        self._pages = pages
        self._uploads = uploads
        self._calls = calls

    async def submit(self, request: Request) -> Response:
        """Handle a form submission. With GET, wait for the result of a slow one."""
        # A question's form posts to its page's address, so results must be served at the action's own path.
        if request.method != "POST":
            if "call" not in request.query_params:
                raise HTTPException(405)
            return await self._reply(request, self._calls.wait(request, request.query_params["call"]))
        if (action := request.path_params["action"]) in form_actions():
            # The server reads the files that an uploaded job file names, and runs its program.
            require_role(request, "jobs.build" if action == "jobs.propose" else action)
        fields = await form_fields(request)
        change = Change(dict(fields).get(KEY), hashlib.sha256(repr((action, fields)).encode()).digest())
        call = partial(self._perform, request, action, [field for field in fields if field[0] != KEY])
        redirect_key = change.key if action in APPROVALS else None
        return await self._reply(request, self._calls.run(request, call, change), redirect_key)

    async def _reply(
        self, request: Request, call: Awaitable[Response | Running], redirect_key: str | None = None
    ) -> Response:
        try:
            reply = await call
        except CallRefused as refusal:
            if refusal.status_code not in (404, 410):
                return self._pages.notice(request, refusal.status_code, refusal.detail)
            return self._pages.notice(
                request,
                refusal.status_code,
                "The result is no longer available. Check before you repeat the action.",
            )
        if not isinstance(reply, Running):
            return RedirectResponse(_result_address(request, redirect_key), 303) if redirect_key else reply
        result = _result_address(request, reply.token)
        page = self._pages.render(request, "working.html", "Still working", {"result": result}, 202)
        page.headers["Refresh"] = f"0;url={result}"
        return page

    async def _perform(self, request: Request, action: str, fields: list[tuple[str, str]]) -> Response:
        confirmed_digest, back = dict(fields).get(SEEN, ""), _local(dict(fields).get(BACK, "/"))
        remarks: list[str] = []
        finished_uploads = [value for name, value in fields if name.endswith(UPLOAD)]
        logged = request.state.logged
        logged["fields"] = {name: value[:LOGGED_CHARACTERS_MAX] for name, value in fields if name in LOGGED_FIELDS}

        try:
            if action not in form_actions():
                raise InvalidArgument(f"unknown dashboard action: {action}")
            arguments = self._arguments(fields)
            if action == "jobs.approve":
                # Programs approve a job without a question, but a person always gets the review.
                arguments["ask"] = "yes"
            if action == "agreements.draft" and "document" not in arguments:
                # The form has a salt before it has a document.
                arguments.pop("salt", None)
            validated = _validated(action, arguments)
            approved_job = await _job_to_approve(request, action, validated)
            outcome = await perform(request, action, validated, confirmed_digest, remarks, HANDLERS.get(action))
            if action == "jobs.new":
                # The draft needs its upload until it is proposed.
                finished_uploads.clear()
        except Forbidden:
            raise
        except drafting.NotProposed as refusal:
            logged["outcome"] = "failed"
            self._pages.clear_cache()
            return RedirectResponse(refusal.address, 303)
        except scoring.NotPredicted as refusal:
            logged["outcome"] = "failed"
            finished_uploads = [token for token in finished_uploads if token != refusal.upload]
            return self._pages.render_page(request, refusal.page, 422)
        except Unconfirmed as unconfirmed:
            logged["outcome"] = "unconfirmed"
            # Keep the uploads for the confirmed submission.
            finished_uploads.clear()
            resubmitted = [field for field in fields if field[0] != SEEN]
            member = request.app.state.member
            needs_two = OPERATIONS[action].is_two_person and (await member.status()).get("approvers") == 2
            review = unconfirmed.question.review
            facts = {
                "needs_two": needs_two and bool(unconfirmed.question.rows or review),
                "review": review and review_without_paths(request, review),
                "question": unconfirmed.question,
                "action": action,
                "deletes": action in ("member.purge", "data.remove"),
                "fields": [*resubmitted, (SEEN, digest_of(unconfirmed.question))],
                "back": back,
            }
            return self._pages.render(
                request, "question.html", unconfirmed.question.words, {**facts, "remarks": remarks}
            )
        except EXPLAINED as error:
            logged["outcome"] = "failed"
            why = without_paths(request, str(error))
            if isinstance(error, DaemonRefused) and action.endswith(".approve"):
                # The client has already removed the upload that it added to the vault.
                remarks = [remark for remark in remarks if not _suggests_removal(remark)]
            facts = {"why": why, "remarks": remarks, "back": back}
            if remedies := controls_for(why, action):
                # Keep the uploads for the next attempt. It asks again only if the remedies change the question.
                finished_uploads.clear()
                facts |= {"remedies": remedies, "fields": fields, "approves": action.endswith(".approve")}
            return self._pages.render(request, "outcome.html", "Action failed", facts, 422)
        finally:
            self._uploads.remove(finished_uploads)
        self._pages.clear_cache()
        logged["outcome"] = "done"
        if isinstance(outcome, Response):
            return outcome
        if isinstance(outcome, PageData):
            return self._pages.render_page(request, outcome)
        if isinstance(outcome, Outcome):
            logged["transaction"] = outcome.id
            remarks += _unread_notes(request, outcome)
            back = back.replace("{id}", outcome.id)
        if isinstance(outcome, Vote):
            remarks += outcome.outcome.notes
        if isinstance(outcome, Excluded):
            results = {arguments["name"]: outcome, **outcome.also}
            remarks[:0] = [exclusion_summary(name, result) for name, result in results.items()]
        if action == "member.purge":
            remarks.append(summary(outcome))
        if isinstance(outcome, Removed):
            remarks += _deletion_notes(outcome)
        if action == "agreements.check_document" and outcome["document"]:
            remarks.append("This is the document that the agreement cites.")
        if isinstance(outcome, Invited):
            remarks += [outcome.line, f"To join, run: lepton network join INVITE. Verification code: {outcome.code}"]
        if isinstance(outcome, Outcome) and outcome.code == AWAITS_SECOND:
            why = "Your approval is stored. Nothing takes effect until another approver confirms it."
            facts = {"why": why, "remarks": remarks, "back": back}
            return self._pages.render(request, "outcome.html", "Waiting for a second approver", facts)
        if action in JOB_PROPOSALS:
            return await self._job_decided(request, outcome.id, remarks, is_approval=False)
        if approved_job:
            return await self._job_decided(request, approved_job, remarks, is_approval=True)
        if remarks:
            return self._pages.render(request, "outcome.html", "Done", {"why": "", "remarks": remarks, "back": back})
        return RedirectResponse(back, 303)

    async def _job_decided(self, request: Request, id_: str, remarks: list[str], *, is_approval: bool) -> Response:
        job = await request.app.state.member.jobs.get(id_)
        org = (await request.app.state.member.status())["org"]
        facts = {"job": job, "org": org, "is_approval": is_approval, "remarks": remarks}
        return self._pages.render(request, "job_decided.html", job["name"], facts)

    def _arguments(self, fields: list[tuple[str, str]]) -> dict[str, Any]:
        arguments: dict[str, Any] = {}
        for name, value in fields:
            if name.startswith(EITHER):
                arguments.setdefault(value, []).append(name.removeprefix(EITHER))
            elif name.endswith(LIST):
                arguments.setdefault(name.removesuffix(LIST), []).append(value)
            elif name.endswith(LINES):
                lines = (line.strip() for line in value.splitlines() if line.strip())
                arguments.setdefault(name.removesuffix(LINES), []).extend(lines)
            elif PAIR in name:
                argument, _, key = name.removesuffix("]").partition(PAIR)
                if value.strip():
                    arguments.setdefault(argument, []).append(f"{key}={value.strip()}")
            elif name.endswith(UPLOAD):
                arguments[name.removesuffix(UPLOAD)] = self._uploads.path(value)
            elif name not in (SEEN, BACK, REQUIRED):
                arguments[name] = value
        for name, group in fields:
            # A browser omits an empty group, and the argument's default could allow more than the user wants.
            if name == REQUIRED and group not in arguments:
                raise InvalidArgument(f"Nothing was changed. Go back, and tick at least one box for the {group}.")
        return arguments


def _result_address(request: Request, token: str) -> str:
    return f"{quote(request.scope['path'])}?{urlencode({'call': token})}"


async def _job_to_approve(request: Request, action: str, arguments: Mapping[str, Any]) -> str:
    """The job that the action would approve, or "". A first approval is listed only until it is confirmed."""
    if action == "jobs.approve":
        return str(arguments["job"])
    if action == "approvals.confirm":
        for first in await request.app.state.member.approvals.list():
            if (first["kind"], first["id"]) == ("job", arguments["approval"]):
                return str(first["subject"])
    return ""


def _unread_notes(request: Request, outcome: Outcome) -> list[str]:
    """The outcome's notes, without those of the review that the user has just confirmed."""
    question: Question | None = getattr(request.state, "confirmed", None)
    read = question.notes if question is not None and question.review is not None else ()
    return [note for note in outcome.notes if note not in read]


def _suggests_removal(note: str) -> bool:
    return any((part.kind, part.name) == ("command", "data remove") for _, part in Message(note).walk())


def _deletion_notes(removed: Removed) -> list[str]:
    notes = []
    for each in (removed, *removed.derived):
        notes.append(f"Deleted version {each.version} of {each.name}.")
        if each.strays.fault:
            notes.append(f"Could not delete its chunks: {each.strays.fault}. To retry, run: lepton data verify")
    return notes


def _validated(action: str, arguments: dict[str, Any]) -> dict[str, Any]:
    """Convert the fields' texts to the types in the operation's row. Raises `InvalidArgument`."""
    try:
        return _form_type(action).validate_python(arguments)
    except ValidationError as error:
        raise InvalidArgument(f"invalid form fields for {action}: {describe_errors(error)[:1000]}") from error


@cache
def _form_type(action: str) -> TypeAdapter[dict[str, Any]]:
    form = OPERATIONS[action].form_fields()
    fields = {**form.required, **{name: NotRequired[hint] for name, hint in form.optional.items()}}
    return TypeAdapter(with_config(ConfigDict(extra="forbid"))(document("Form", fields)))


async def form_fields(request: Request) -> list[tuple[str, str]]:
    """The form's non-empty fields."""
    body = bytearray()
    async for chunk in request.stream():
        body += chunk
        if len(body) > FORM_BYTES_MAX:
            raise InvalidArgument(f"the form is larger than {FORM_BYTES_MAX:,} bytes")
    # Browsers end a text area's lines with CR LF. A page that resubmits the field would replace the CR.
    return [(name, value.replace("\r\n", "\n")) for name, value in parse_qsl(body.decode(errors="replace"))]


def _local(page: str) -> str:
    """`page` if it is a local path, else `/`. Prevents open redirects."""
    return page if page.startswith("/") and not page.startswith(("//", "/\\")) else "/"
