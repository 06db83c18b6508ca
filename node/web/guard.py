"""Authentication and security headers for the dashboard.

- Requests need a session cookie, which is set by the login link that `lepton web` prints. Both expire.
- The `Host` header must be an IP address or a name of this machine. This prevents DNS rebinding.
- State-changing requests must have a same-origin `Origin` header. This prevents CSRF.
"""

import re
from collections.abc import Callable
from ipaddress import ip_address
from urllib.parse import urlsplit

from starlette.datastructures import MutableHeaders
from starlette.requests import Request
from starlette.responses import HTMLResponse, Response
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from node.app.folder.login import VISIT_S, Login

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
    """ASGI middleware that applies these checks."""

    def __init__(self, app: ASGIApp, login: Login, notice: Callable[[Request, int, str], Response]) -> None:
        """`notice` renders the error page for a rejected request."""
        self._app = app
        self._notice = notice
        self._login = login
        # Cookies are shared across ports, so each member on a host needs its own cookie name.
        self._cookie = f"lepton-{urlsplit(login.address).port}"

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        async def send_with_headers(message: Message) -> None:
            if message["type"] == "http.response.start":
                headers = MutableHeaders(scope=message)
                headers.update(HEADERS)
                headers.setdefault("Cache-Control", "no-cache" if scope["path"].startswith("/static/") else "no-store")
            await send(message)

        request = Request(scope)
        handler = self._refusal(request) or self._log_in(request) or self._app
        await handler(scope, receive, send_with_headers)

    def _refusal(self, request: Request) -> Response | None:
        host = request.headers.get("host", "")
        try:
            name, origin = _host_name(host), urlsplit(request.headers.get("origin", "")).netloc
        except ValueError:
            return self._notice(request, 400, "The request's Host or Origin header is malformed.")
        if not _is_own(name, self._login.address):
            return self._notice(request, 421, "Unknown host name. Use the address that lepton web prints.")
        if request.method not in ("GET", "HEAD") and origin != host:
            return self._notice(request, 403, "Rejected a cross-origin request. Nothing was changed.")
        # Not `request.url`, which older versions of starlette build from the client's `Host` header.
        is_open = request.scope["path"].startswith(OPEN)
        if not is_open and not self._login.admits("visit", request.cookies.get(self._cookie, "")):
            return self._notice(request, 401, "You are not signed in. Run lepton web to get a login link.")
        return None

    def _log_in(self, request: Request) -> Response | None:
        """Exchange a login token for a session cookie."""
        if request.scope["path"] != "/enter":
            return None
        if not self._login.admits("link", request.query_params.get("token", "")):
            return self._notice(
                request, 401, "This login link is invalid or has expired. Run lepton web to get a new one."
            )
        # No redirect: if the link was clicked on another site, the browser would withhold the SameSite cookie.
        response = HTMLResponse(LANDING)
        response.set_cookie(
            self._cookie, self._login.token("visit", VISIT_S), max_age=VISIT_S, httponly=True, samesite="strict"
        )
        return response


def _host_name(host: str) -> str:
    """The name or address in a `Host` header. Raises `ValueError` if the header is malformed."""
    if not _HOST.fullmatch(host):
        raise ValueError(f"not a host with an optional port: {host!r}")
    return urlsplit(f"//{host}").hostname or ""


def _is_own(name: str, address: str) -> bool:
    """Whether a host name is an IP address, `localhost`, or the configured listen host."""
    try:
        ip_address(name)
    except ValueError:
        return name in ("localhost", urlsplit(address).hostname)
    return True
