"""Form handling: maps dashboard forms to methods of the Python client, or to one of the `HANDLERS`.

A form posts to `/do/TOPIC.METHOD`, and may have only the fields that the operation's row declares. If the action needs
a confirmation, the question is shown with a button that resubmits the fields along with the question's digest.

The page that answers a form has its own address, to which a browser is redirected. So a reload, Back and a switch of
the language show that page again, and never repeat the action. A slow action continues behind a page that waits for it.
"""

import hashlib
import secrets
from collections.abc import Mapping
from functools import partial
from typing import Any, Final
from urllib.parse import quote, urlencode

from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import RedirectResponse, Response

from node.api import InvalidArgument
from node.app.operations.table import form_actions
from node.base.errors import EXPLAINED
from node.base.messages import Message
from node.edge.rpc import Outcome
from node.web import asking, budgets, deriving, drafting, scoring, studies, study_drafting
from node.web.api.calls import CallRefused, Calls, Change, Running
from node.web.confirmations import confirmation
from node.web.dispatch import Handler, Unconfirmed, perform
from node.web.fields import ENTRIES, KEY, UPLOAD, arguments_of, form_fields, validated
from node.web.pages import PageData, PageResponse, Pages
from node.web.permissions import Forbidden, require_role
from node.web.replies import Submission, failure_page, job_to_approve, question_page, result_page
from node.web.uploads import Uploads

LOGGED_FIELDS: Final = frozenset(
    ("job", "model", "which", "data_set", "data", "name", "to", "request", "agreement", "lease", "task", "release")
) | {"org", "card", "motion", "study", "query", "approval", "permit", "subject", "linkage", "submission", "stored"}
"""The fields that identify what an action applies to."""
LOGGED_CHARACTERS_MAX: Final = 200
HANDLERS: Mapping[str, Handler] = {
    "data.drop_columns": deriving.drop_columns,
    "jobs.new": drafting.submit,
    "jobs.propose_draft": drafting.propose,
    "models.predict_here": scoring.predict,
    "privacy.set_budget": budgets.set_first,
    "stats.ask": asking.ask,
    "stats.repeat": asking.repeat,
    "studies.amend": studies.amend,
    "studies.new": study_drafting.submit,
    "studies.propose_draft": study_drafting.propose,
    "studies.refresh": studies.refresh,
}
"""The forms that are not a method of the client. They may return a page or a redirect."""
RECEIVED: Final = "lepton-received"
"""The cookie that tells `forms.js` which entries it no longer needs to keep."""
RECEIVED_S: Final = 600


class Actions:
    """The actions of one member's dashboard."""

    def __init__(self, pages: Pages, uploads: Uploads, calls: Calls) -> None:
        self._pages = pages
        self._uploads = uploads
        self._calls = calls

    async def submit(self, request: Request) -> Response:
        """Handle a form submission. With GET, show its result, or wait for that."""
        try:
            if request.method == "POST":
                return await self._start(request)
            if not (token := request.query_params.get("call")):
                raise HTTPException(405)
            return self._show(request, await self._calls.wait(request, token), token)
        except CallRefused as refusal:
            if refusal.status_code not in (404, 410):
                return self._pages.notice(request, refusal.status_code, refusal.detail)
            return self._pages.notice(
                request,
                refusal.status_code,
                "The result is no longer available. Check before you repeat the action.",
            )

    async def _start(self, request: Request) -> Response:
        if (action := request.path_params["action"]) in form_actions():
            # The server reads the files that an uploaded job file names, and runs its program.
            require_role(request, "jobs.build" if action == "jobs.propose" else action)
        fields = await form_fields(request)
        key = dict(fields).get(KEY)
        token = key or secrets.token_urlsafe(16)
        change = Change(token, hashlib.sha256(repr((action, fields)).encode()).digest())
        form = Submission(request, action, [field for field in fields if field[0] != KEY], said=[])
        reply = await self._calls.run(request, partial(self._perform, form), change)
        if key and isinstance(reply, PageResponse):
            return RedirectResponse(_result_address(request, token), 303)
        return self._show(request, reply, token)

    def _show(self, request: Request, reply: Response | Running, token: str) -> Response:
        address = _result_address(request, token)
        if isinstance(reply, Running):
            page = self._pages.render_page(
                request, PageData("working.html", "Still working", {"result": address}), 202, address
            )
            page.headers["Refresh"] = f"0;url={address}"
            return page
        if not isinstance(reply, PageResponse):
            return reply
        # The language may have changed.
        page = self._pages.render_page(request, reply.page, reply.status_code, address)
        for cookie in reply.headers.getlist("set-cookie"):
            page.headers.append("set-cookie", cookie)
        return page

    async def _perform(self, form: Submission) -> Response:
        request, logged = form.request, form.request.state.logged
        logged["fields"] = {name: value[:LOGGED_CHARACTERS_MAX] for name, value in form.fields if name in LOGGED_FIELDS}
        finished_uploads = [value for name, value in form.fields if name.endswith(UPLOAD)]
        try:
            arguments = self._arguments(form)
            approved_job = await job_to_approve(request, form.action, arguments)
            handler = HANDLERS.get(form.action)
            result = await perform(request, form.action, arguments, form.confirmed, form.said, handler, confirmation)
            if form.action in ("jobs.new", "studies.new"):
                # The draft needs its upload until it is proposed.
                finished_uploads.clear()
        except Forbidden:
            raise
        except drafting.NotProposed as refusal:
            logged["outcome"] = "failed"
            self._pages.clear_cache()
            return _received(form, RedirectResponse(refusal.address, 303))
        except scoring.NotPredicted as refusal:
            logged["outcome"] = "failed"
            finished_uploads = [token for token in finished_uploads if token != refusal.upload]
            return _received(form, self._pages.render_page(request, refusal.page, 422))
        except Unconfirmed as unconfirmed:
            logged["outcome"] = "unconfirmed"
            # The confirmed submission needs them.
            finished_uploads.clear()
            return self._pages.render_page(request, await question_page(form, unconfirmed))
        except EXPLAINED as error:
            logged["outcome"] = "failed"
            failure = failure_page(form, error)
            if "remedies" in failure.facts or ENTRIES in dict(form.fields):
                # This page, or the browser's copy of the form, can send them again.
                finished_uploads.clear()
            return self._pages.render_page(request, failure, 422)
        finally:
            self._uploads.remove(finished_uploads)
        self._pages.clear_cache()
        logged["outcome"] = "done"
        if isinstance(result, Outcome):
            logged["transaction"] = result.id
        if isinstance(result, Response):
            return _received(form, result)
        page = await result_page(form, arguments, result, approved_job)
        if isinstance(page, str):
            return _received(form, RedirectResponse(page, 303))
        return _received(form, self._pages.render_page(request, page))

    def _arguments(self, form: Submission) -> dict[str, Any]:
        if form.action not in form_actions():
            raise InvalidArgument(Message.of("unknown dashboard action: {action}", action=form.action))
        arguments = arguments_of(form.fields, self._uploads.path)
        if form.action == "jobs.approve":
            # Programs approve a job without a question, but a person always gets the review.
            arguments["ask"] = "yes"
        if form.action == "agreements.draft" and "document" not in arguments:
            # The form has a salt before it has a document.
            arguments.pop("salt", None)
        return validated(form.action, arguments)


def _result_address(request: Request, token: str) -> str:
    return f"{quote(request.scope['path'])}?{urlencode({'call': token})}"


def _received(form: Submission, response: Response) -> Response:
    """Let the browser forget the form's entries, because the action is done or the next page has them."""
    if form.action == "stats.ask":
        return response  # The next query is usually a variation, above all after a blocked one.
    if entries := dict(form.fields).get(ENTRIES):
        response.set_cookie(RECEIVED, quote(entries[:64], safe=""), max_age=RECEIVED_S, samesite="strict")
    return response
