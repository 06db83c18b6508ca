"""Serves the dashboard under the path of `[web] url`, such as `/lepton`.

Routes, templates and handlers are written as if the dashboard were at the root. The middleware removes the prefix from
a request, unless the proxy already has, and adds it to the response's redirect, cookies and HTML attributes.
"""

import re

from starlette.datastructures import Headers, MutableHeaders
from starlette.types import ASGIApp, Message, Receive, Scope, Send

PAGE_TYPES = ("text/html", "text/event-stream")
# Templates escape quotes, so users' text never matches.
_URL_START = re.compile(rb'(\s(?:href|src|action|formaction|hx-[a-z:]+)="|\scontent="0;url=)(?=/(?!/))')
_COOKIE_PATH = re.compile(r"; Path=(/(?=;|$)|(?=/))")


class SubPath:
    """ASGI middleware. `prefix` is empty, or starts with a slash and needs no escaping."""

    def __init__(self, app: ASGIApp, prefix: str) -> None:
        self._app = app
        self._prefix = prefix

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if f"{scope['path']}/".startswith(f"{self._prefix}/"):
            scope = {**scope, "path": scope["path"].removeprefix(self._prefix) or "/"}
        is_page = False

        async def prefixed_send(message: Message) -> None:
            nonlocal is_page
            if message["type"] == "http.response.start":
                headers = MutableHeaders(scope=message)
                self._prefix_headers(headers, message["status"], Headers(scope=scope).get("host", ""))
                # A download is never changed: it may be signed.
                is_page = headers.get("content-type", "").startswith(PAGE_TYPES)
                is_page &= "content-disposition" not in headers
                if is_page:
                    del headers["content-length"]
            elif is_page:
                # Each message holds a whole page or event.
                message["body"] = _URL_START.sub(rb"\1" + self._prefix.encode(), message.get("body", b""))
            await send(message)

        await self._app(scope, receive, prefixed_send if self._prefix else send)

    def _prefix_headers(self, headers: MutableHeaders, status: int, host: str) -> None:
        location = headers.get("location", "")
        if status == 307:
            # Starlette redirects `/jobs/` to an absolute URL, with the address that the proxy connected to.
            location = location.removeprefix(f"http://{host}")
        if location.startswith("/"):
            headers["location"] = self._prefix + location
        if "refresh" in headers:
            headers["refresh"] = headers["refresh"].replace("url=/", f"url={self._prefix}/", 1)
        cookies = headers.getlist("set-cookie")
        del headers["set-cookie"]
        for cookie in cookies:
            headers.append("set-cookie", _COOKIE_PATH.sub(f"; Path={self._prefix}", cookie))
