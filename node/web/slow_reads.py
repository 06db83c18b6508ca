"""Downloads and pages that may take longer to prepare than a proxy waits for their first byte.

Until one is ready, the browser is redirected to the same address with the token of its call. A waiting page would not
do, because a link with the attribute `download` would save that page.
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final
from urllib.parse import quote, urlencode

from starlette.requests import Request
from starlette.responses import RedirectResponse, Response

from node.web.api.calls import CallRefused, Calls, Running, UnknownCall
from node.web.guard import Notice

REDIRECTS_MAX: Final = 15
"""Safari follows 16 redirects, and other browsers 20. After the last one, the request stays open."""
CALL, REDIRECTS = "call", "redirects"
"""The query parameters that a redirect adds."""

Endpoint = Callable[[Request], Awaitable[Response]]


class SlowReads:
    """Runs endpoints that change nothing as calls, which outlast their requests."""

    def __init__(self, calls: Calls, notice: Notice) -> None:
        self._calls = calls
        self._notice = notice

    def endpoint(self, read: Endpoint) -> Endpoint:
        """Wrap `read`, which must ignore unknown query parameters."""

        async def handle(request: Request) -> Response:
            redirects = _redirects_of(request)
            try:
                reply = await self._resume_or_start(request, read)
                while isinstance(reply, Running) and redirects >= REDIRECTS_MAX:
                    reply = await self._calls.wait(request, reply.token)
            except CallRefused as refusal:
                return self._notice(request, refusal.status_code, refusal.detail)
            if not isinstance(reply, Running):
                return reply
            query = urlencode({**request.query_params, CALL: reply.token, REDIRECTS: redirects + 1})
            return RedirectResponse(f"{quote(request.scope['path'])}?{query}", 303)

        return handle

    async def _resume_or_start(self, request: Request, read: Endpoint) -> Response | Running:
        async def perform() -> Response:
            return await read(request)

        # A reply is given once, so reloading its address reads again.
        with suppress(UnknownCall):
            return await self._calls.wait(request, request.query_params.get(CALL, ""))
        return await self._calls.run(request, perform)


def _redirects_of(request: Request) -> int:
    text = request.query_params.get(REDIRECTS, "")
    return int(text) if text.isdecimal() and len(text) <= 2 else 0
