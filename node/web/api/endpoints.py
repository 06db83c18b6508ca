"""The routes under `/api/v1`. The guard has authenticated the user, and `dispatch` checks its permissions."""

import asyncio
import hashlib
from functools import partial
from typing import Any, Final

from pydantic import ValidationError
from starlette.exceptions import HTTPException
from starlette.requests import ClientDisconnect, Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

from node.api import InvalidArgument
from node.api.http.documents import arguments_of
from node.api.http.methods import BODY_BYTES_MAX, KEY_HEADER, PREFIX, is_read, path_of
from node.app.operations.table import http_methods
from node.base.errors import describe_errors
from node.base.threads import run_in_thread
from node.web.api.calls import Calls, Change, Running
from node.web.api.operations import HANDLERS
from node.web.api.replies import failure, refusal, success, unfinished
from node.web.api.schemas import openapi
from node.web.dispatch import perform
from node.web.uploads import UploadFailed, Uploads

BODY_S_MAX: Final = 60.0
"""How long a request's body may take to arrive."""
_METHOD_AT: Final = {path_of(method): method for method in http_methods()}


class Api:
    """The HTTP API of one member."""

    def __init__(self, uploads: Uploads, calls: Calls) -> None:
        self._uploads = uploads
        self._calls = calls

    def routes(self) -> list[Route]:
        """The last route takes every other path, so that all errors are JSON."""
        return [
            Route(f"{PREFIX}/openapi.json", self._document, name="api.document"),
            Route(f"{PREFIX}/uploads/{{name}}", self._upload, methods=["POST"], name="uploads"),
            Route(f"{PREFIX}/{{rest:path}}", self._call, methods=["GET", "POST", "PUT", "DELETE"], name="dispatch"),
        ]

    async def _document(self, request: Request) -> Response:
        return await run_in_thread(lambda: JSONResponse(openapi()))

    async def _upload(self, request: Request) -> Response:
        try:
            return success(request, "uploads", await self._uploads.store(request))
        except UploadFailed as error:
            return failure(request, error)

    async def _call(self, request: Request) -> Response:
        if (method := _METHOD_AT.get(request.scope["path"])) is None:
            return refusal(404, f"There is no such method. {PREFIX}/openapi.json lists those of this release.")
        if request.method != "POST":
            return refusal(405, "Send the arguments with POST, as a JSON object.")
        request.state.action = method
        try:
            reply = await self._run(request, method, await _body(request))
        except (InvalidArgument, HTTPException) as error:
            return failure(request, error)
        if isinstance(reply, Running):
            return unfinished("calls.wait", {"call": reply.token})
        return reply

    async def _run(self, request: Request, method: str, body: bytes) -> Response | Running:
        arguments = await run_in_thread(partial(_arguments, method, body))
        if method == "calls.wait":
            return await self._calls.wait(request, arguments["call"])
        call = partial(self._perform, request, method, arguments)
        if is_read(method):
            return await self._calls.run(request, call)
        # The header's specification quotes the key, but most clients don't.
        key = request.headers.get(KEY_HEADER, "").strip('"')
        digest = hashlib.sha256(f"{method} ".encode() + body).digest()
        return await self._calls.run(request, call, Change(key or None, digest))

    async def _perform(self, request: Request, method: str, arguments: dict[str, Any]) -> Response:
        confirmed, notices = arguments.pop("confirmed", ""), list[str]()
        tokens = [*filter(None, [arguments.get("start")]), *arguments.get("files", ())]
        try:
            if arguments.get("start"):
                arguments["start"] = self._uploads.path(arguments["start"])
            if "files" in arguments:
                arguments["files"] = [self._uploads.path(token) for token in arguments["files"]]
            with self._uploads.charging(tokens):
                result = await perform(request, method, arguments, [confirmed], notices, HANDLERS.get(method))
            reply = await run_in_thread(partial(success, request, method, result, notices))
        except Exception as error:
            # `failure` logs a bug, and replies without its message.
            reply = failure(request, error, notices)
        # A question keeps the uploads for the confirmed call.
        if reply.status_code != 409:
            self._uploads.remove(tokens)
        return reply


async def _body(request: Request) -> bytes:
    body = bytearray()
    try:
        async with asyncio.timeout(BODY_S_MAX):
            async for chunk in request.stream():
                body += chunk
                if len(body) > BODY_BYTES_MAX:
                    raise HTTPException(413, f"The request is larger than {BODY_BYTES_MAX:,} bytes.")
    except (ClientDisconnect, TimeoutError) as error:
        raise HTTPException(408, "The request was interrupted. Nothing was changed.") from error
    return bytes(body)


def _arguments(method: str, body: bytes) -> dict[str, Any]:
    try:
        return arguments_of(method).validate_json(body or b"{}")
    except ValidationError as error:
        raise InvalidArgument(f"invalid arguments for {method}: {describe_errors(error)[:1000]}") from error
