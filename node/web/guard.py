"""Decides who may use the dashboard, and tells browsers what its pages may do.

- Requests carry a token in a cookie. It comes from a link that `lepton web` prints, and both expire.
- The `Host` header must be an IP address or a name of this machine. With a name of its own that points to this machine,
  a foreign page could else read the dashboard (DNS rebinding).
- What changes something must come from a page of the same address (`Origin`).
"""

import re
from collections.abc import Callable
from ipaddress import ip_address
from urllib.parse import urlsplit

from starlette.datastructures import MutableHeaders
from starlette.requests import Request
from starlette.responses import HTMLResponse, Response
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from node.app.entrance import VISIT_S, Entrance

HEADERS = {
    "Content-Security-Policy": "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; "
    "connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'",
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Referrer-Policy": "same-origin",
    "X-Content-Type-Options": "nosniff",
}
LANDING = (
    '<!doctype html><html lang="en"><title>Lepton</title><link rel="icon" href="/static/icon.svg">'
    '<meta http-equiv="refresh" content="0;url=/">'
)
OPEN = ("/enter", "/static/")
"""Paths that need no token."""
_HOST = re.compile(r"(\[[0-9A-Fa-f:.]+\]|[A-Za-z0-9._-]+)(:[0-9]{1,5})?")


class Guard:
    """An ASGI application around the dashboard's."""

    def __init__(self, app: ASGIApp, entrance: Entrance, notice: Callable[[Request, int, str], Response]) -> None:
        """`notice` makes a page that says why a request was refused."""
        self._app = app
        self._notice = notice
        self._entrance = entrance
        # Cookies of one host go to all its ports, so four members on one machine need four names.
        self._cookie = f"lepton-{urlsplit(entrance.address).port}"

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Answer a request, or refuse it."""

        async def send_with_headers(message: Message) -> None:
            if message["type"] == "http.response.start":
                headers = MutableHeaders(scope=message)
                headers.update(HEADERS)
                headers.setdefault("Cache-Control", "no-cache" if scope["path"].startswith("/static/") else "no-store")
            await send(message)

        request = Request(scope)
        answer = self._refusal(request) or self._entered(request) or self._app
        await answer(scope, receive, send_with_headers)

    def _refusal(self, request: Request) -> Response | None:
        host = request.headers.get("host", "")
        try:
            name, origin = _host_name(host), urlsplit(request.headers.get("origin", "")).netloc
        except ValueError:
            return self._notice(request, 400, "The request's Host or Origin header is malformed.")
        if not _is_own(name, self._entrance.address):
            return self._notice(request, 421, "Open the dashboard by the address that lepton web prints.")
        if request.method not in ("GET", "HEAD") and origin != host:
            return self._notice(request, 403, "A page of another address sent this, so nothing was done.")
        # Not `request.url`, which older versions of starlette put together from the caller's `Host` header.
        is_open = request.scope["path"].startswith(OPEN)
        if not is_open and not self._entrance.admits("visit", request.cookies.get(self._cookie, "")):
            return self._notice(request, 401, "This dashboard opens with a link, which lepton web prints.")
        return None

    def _entered(self, request: Request) -> Response | None:
        """Exchange a link's token for a cookie."""
        if request.scope["path"] != "/enter":
            return None
        if not self._entrance.admits("link", request.query_params.get("token", "")):
            return self._notice(request, 401, "This link has expired: lepton web prints a new one.")
        # No redirect: when the link was clicked on another site, the browser would hold back the new cookie.
        response = HTMLResponse(LANDING)
        response.set_cookie(
            self._cookie, self._entrance.token("visit", VISIT_S), max_age=VISIT_S, httponly=True, samesite="strict"
        )
        return response


def _host_name(host: str) -> str:
    """The name or address in a `Host` header. Raises `ValueError` if the header is malformed."""
    if not _HOST.fullmatch(host):
        raise ValueError(f"not a host with an optional port: {host!r}")
    return urlsplit(f"//{host}").hostname or ""


def _is_own(name: str, address: str) -> bool:
    """Whether a host name means this machine: an address, `localhost`, or what the settings listen on."""
    try:
        ip_address(name)
    except ValueError:
        return name in ("localhost", urlsplit(address).hostname)
    return True
