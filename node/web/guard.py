"""Authentication, access control, the action log and security headers for the dashboard.

- Requests need a session cookie, which is set by the login link that `lepton web` prints. Both expire.
- Read-only users can only send GET and HEAD, and reach a separate application that has only the routes meant for them.
- The `Host` header must be an IP address or a configured name. This prevents DNS rebinding.
- State-changing requests must have a same-origin `Origin` header. This prevents CSRF.
- Sign-ins, state-changing requests, downloads and denied requests are logged with their user.
"""

import asyncio
import logging
import re
from collections import Counter
from collections.abc import Callable
from ipaddress import ip_address
from urllib.parse import quote, urlsplit

import structlog
from starlette.datastructures import Headers, MutableHeaders
from starlette.requests import Request
from starlette.responses import HTMLResponse, Response
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from node.app.folder.login import VISIT_S, Login
from node.web.sessions import Sessions, User, user_of

log = structlog.wrap_logger(None, wrapper_class=structlog.make_filtering_bound_logger(logging.INFO))
"""Records who did what, whatever the daemon's `log_level` is."""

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
SAFE_METHODS = ("GET", "HEAD")
READER_REQUESTS_MAX = 32
"""Concurrent requests of one read-only user, whose open streams could otherwise take every connection."""
LOGGED_PATH_MAX = 200
_HOST = re.compile(r"(\[[0-9A-Fa-f:.]+\]|[A-Za-z0-9._-]+)(:[0-9]{1,5})?")

Notice = Callable[[Request, int, str], Response]
"""Renders the error page for a rejected request."""


class Guard:
    """ASGI middleware that applies these checks."""

    def __init__(self, *, full: ASGIApp, read_only: ASGIApp, login: Login, sessions: Sessions, notice: Notice) -> None:
        self._full = full
        self._read_only = read_only
        self._login = login
        self._sessions = sessions
        self._notice = notice
        # Cookies are shared across ports, so each member on a host needs its own cookie name.
        self._cookie = f"lepton-{urlsplit(login.address).port}"
        self._open_requests: Counter[User | None] = Counter()

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        request = Request(scope)
        cookie = request.cookies.get(self._cookie, "")
        user = request.state.user = self._sessions.user(cookie)
        request.state.logged = {}
        handler = self._refusal(request) or self._handler(request, user)
        is_started = False

        async def guarded_send(message: Message) -> None:
            nonlocal is_started
            if message["type"] == "http.response.start":
                is_started = True
                headers = MutableHeaders(scope=message)
                headers.update(HEADERS)
                headers.setdefault("Cache-Control", "no-cache" if scope["path"].startswith("/static/") else "no-store")
                _log_request(request, message["status"], headers)
            elif message.get("more_body") and self._sessions.user(cookie) != user:
                # The session ended during a stream or a download: cancel the handler.
                session.reschedule(0)
                await asyncio.Event().wait()
            await send(message)

        self._open_requests[user] += 1
        try:
            async with asyncio.timeout(None) as session:
                await handler(scope, receive, guarded_send)
        except TimeoutError:
            if not session.expired():
                raise
        finally:
            self._open_requests[user] -= 1
            if not is_started:
                # The daemon is stopping, but the action may have taken effect.
                _log_request(request, None, Headers())

    def _refusal(self, request: Request) -> Response | None:
        host, origin = request.headers.get("host", ""), request.headers.get("origin", "")
        try:
            name, origin_host = _host_name(host), urlsplit(origin).netloc
        except ValueError:
            return self._notice(request, 400, "The request's Host or Origin header is malformed.")
        if not _is_own(name, self._login):
            return self._notice(
                request,
                421,
                "Unknown host name. Use the address that lepton web prints. Behind a reverse proxy, set url under "
                "[web] in node.toml.",
            )
        public = self._login.public_origin
        # A proxy may rewrite `Host` or drop its port, so the public URL is compared as a whole, with its scheme.
        is_public_host = host in (urlsplit(public).netloc, urlsplit(public).hostname)
        is_same_origin = (origin == public != "") or (origin_host == host and not is_public_host)
        if request.method not in SAFE_METHODS and not is_same_origin:
            return self._notice(request, 403, "Rejected a cross-origin request. Nothing was changed.")
        return None

    def _handler(self, request: Request, user: User | None) -> ASGIApp:
        # Not `request.url`, which older versions of starlette build from the client's `Host` header.
        path = request.scope["path"]
        if path == "/enter":
            return self._log_in(request)
        if path.startswith("/static/"):
            return self._read_only
        if user is None:
            return self._notice(request, 401, "You are not signed in. Run lepton web to get a login link.")
        if not user.read_only:
            return self._full
        if request.method not in SAFE_METHODS:
            return self._notice(request, 403, "Your access is read-only. Nothing was changed.")
        if self._open_requests[user] >= READER_REQUESTS_MAX:
            return self._notice(request, 429, "Too many open pages. Close some and try again.")
        return self._read_only

    def _log_in(self, request: Request) -> Response:
        """Exchange a login token for a session cookie."""
        cookie = self._sessions.open(request.query_params.get("token", ""))
        user = None if cookie is None else self._sessions.user(cookie)
        if cookie is None or user is None:
            return self._notice(
                request, 401, "This login link is invalid or has expired. Run lepton web to get a new one."
            )
        log.info("dashboard sign-in", user=user.name, read_only=user.read_only)
        # No redirect: if the link was clicked on another site, the browser would withhold the SameSite cookie.
        response = HTMLResponse(LANDING)
        is_https = (self._login.url or "").startswith("https:")
        response.set_cookie(self._cookie, cookie, max_age=VISIT_S, httponly=True, samesite="strict", secure=is_https)
        return response


def _log_request(request: Request, status: int | None, headers: Headers) -> None:
    """Log anything but a page view, with the fields that its handler put in `request.state.logged`."""
    user = user_of(request)
    if user is None:
        return
    if status == 403:
        event = "dashboard request denied"
    elif request.method not in SAFE_METHODS:
        event = "dashboard action"
    elif "content-disposition" in headers:
        event = "dashboard download"
    else:
        return
    path = quote(request.scope["path"])[:LOGGED_PATH_MAX]
    log.info(event, user=user.name, method=request.method, path=path, status=status, **request.state.logged)


def _host_name(host: str) -> str:
    """The name or address in a `Host` header. Raises `ValueError` if the header is malformed."""
    if not _HOST.fullmatch(host):
        raise ValueError(f"not a host with an optional port: {host!r}")
    return urlsplit(f"//{host}").hostname or ""


def _is_own(name: str, login: Login) -> bool:
    """Whether a host name is an IP address, `localhost`, or the host of `listen` or `url` in the settings."""
    try:
        ip_address(name)
    except ValueError:
        return name in ("localhost", urlsplit(login.address).hostname, urlsplit(login.url or "").hostname)
    return True
