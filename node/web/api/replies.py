"""Turns results and errors into replies, without the paths of the server."""

from collections.abc import Collection, Sequence
from dataclasses import fields
from functools import partial
from http import HTTPStatus
from typing import Any, Final

import structlog
from pydantic_core import to_json
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response

from node.api import DaemonRefused, DaemonUnreachable, NotAccepted, Outcome, OutcomeUnknown, QueryBlocked, QueryFailed
from node.api.errors import QueryPending
from node.api.http.documents import meaning_of, reply_of
from node.app.folder.audit_trail import TrailUnwritable
from node.app.folder.settings import SettingsError
from node.base.errors import ExplainedError, code_of
from node.base.message_layouts import layout_of, messages_in
from node.base.messages import Message
from node.web.api.calls import UnknownCall
from node.web.dispatch import Unconfirmed, digest_of, review_without_paths
from node.web.permissions import Forbidden, without_paths
from node.web.uploads import UploadFailed

log = structlog.get_logger()

_TYPES: Final = {413: "TooLarge", 422: "InvalidArgument", 500: "ServerError", 503: "DaemonUnreachable"}
"""The statuses whose error type is not their standard phrase."""


def refusal(status: int, message: str, **details: Any) -> Response:
    """An error that no exception of the Python client stands for."""
    kind = _TYPES.get(status) or HTTPStatus(status).phrase.replace(" ", "")
    meaning = meaning_of(Message(message, kind="error", name=code_of(kind)))
    return _json({"error": {"type": kind, "message": message, **meaning, **details}, "notices": []}, status)


def unfinished(method: str, arguments: dict[str, str], notices: Sequence[str] = ()) -> Response:
    """Tell the client which call to repeat."""
    return _json({"poll": {"method": method, "arguments": arguments}, "notices": notices}, 202)


def success(request: Request, method: str, result: Any, notices: Sequence[str] = ()) -> Response:
    """A file, or the fields of a result that the user may see. Blocking."""
    if isinstance(result, Response):
        return result
    if isinstance(result, Outcome):
        request.state.logged["transaction"] = result.id
        result = outcome_document(request, result)
    reply, user = {"result": result, "notices": list(notices)}, request.state.user
    may = partial(user.may, is_assigned=_describes_only(user.studies, method, result))
    return _json(reply_of(method).dump_python(reply, context=may), 200)


def _describes_only(jobs: Collection[str], method: str, result: Any) -> bool:
    """Whether the result has the metrics of these jobs, and of no others."""
    if method == "models.list":
        return all(version["job"] in jobs for version in result)
    return method == "jobs.get" and result["id"] in jobs


def failure(request: Request, error: Exception, notices: Sequence[str] = ()) -> Response:
    """Only an error that was written for users is passed on. The others go to the daemon's log."""
    kind, status = type(error).__name__, 422
    details: dict[str, Any] = {}
    match error:
        case QueryPending():
            return unfinished("stats.result", {"query": error.query}, notices)
        case UnknownCall():
            return refusal(error.status_code, error.detail, remembered_s=error.remembered_s)
        case HTTPException():
            return refusal(error.status_code, error.detail)
        case UploadFailed():
            return refusal(error.status, str(error))
        case OutcomeUnknown():
            # Clients of 0.8.0 know only this type. The code tells the two apart.
            kind, status = "DaemonUnreachable", 503
        case DaemonUnreachable():
            return refusal(503, "The daemon did not answer. The call may have taken effect; check before repeating it.")
        case _ if isinstance(error, SettingsError | TrailUnwritable) or not isinstance(error, ExplainedError):
            log.error("an API call failed", path=request.scope["path"], exc_info=error)
            return refusal(500, "The call failed on the server. Its administrator finds the cause in the daemon's log.")
        case Forbidden():
            status = 403
        case DaemonRefused():
            kind = "DaemonRefused"
        case Unconfirmed(question=question):
            kind, status = "Question", 409
            shown = {name: getattr(question, name) for name in ("words", "subject", "columns")}
            shown["rows"] = [list(map(str, row)) for row in question.rows]
            shown["notes"] = [without_paths(request, note) for note in question.notes]
            if question.review is not None:
                review = review_without_paths(request, question.review)
                # `asdict` would copy the messages, and lose their structure.
                shown["review"] = {one.name: getattr(review, one.name) for one in fields(review)}
            details = {"question": shown, "digest": digest_of(question)}
        case QueryBlocked():
            details = {"query": error.query, "rule": error.rule}
        case QueryFailed():
            details = {"query": error.query}
        case NotAccepted():
            details = {"outcome": outcome_document(request, error.outcome)}
    assert isinstance(error, ExplainedError)
    message = without_paths(request, error.message)
    details |= meaning_of(Message(message))
    return _json({"error": {"type": kind, "message": message, **details}, "notices": notices}, status)


def outcome_document(request: Request, outcome: Outcome) -> dict[str, Any]:
    """A transaction as `shapes.Outcome`."""
    fields = {name: getattr(outcome, name) for name in ("id", "final", "height", "accepted", "code", "reason")}
    return {**fields, "notes": [without_paths(request, note) for note in outcome.notes]}


def _json(document: dict[str, Any], status: int) -> Response:
    # This comes last, so that it describes only texts that the user may see, as they are after redaction.
    messages = [{"path": path, **meaning_of(text), "layout": layout_of(text)} for path, text in messages_in(document)]
    if messages:
        document = {**document, "messages": messages}
    return Response(to_json(document, inf_nan_mode="strings"), status, media_type="application/json")
