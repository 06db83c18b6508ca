"""Authentication, authorization and security headers for the dashboard and the API.

- Pages need a session cookie, from a link or single sign-on. The API needs a bearer token, and ignores cookies.
- Each route is an action in the table of `node.app.operations`. One without a row is denied.
- The `Host` header must be an IP address or a configured name. This prevents DNS rebinding.
- State-changing requests with a cookie must have a same-origin `Origin` header. This prevents CSRF.
- Sign-ins, state-changing requests, downloads and denied requests are recorded with their user.
"""

import asyncio
import re
from collections import Counter
from collections.abc import Callable
from ipaddress import ip_address
from urllib.parse import urlsplit

from starlette.applications import Starlette
from starlette.datastructures import MutableHeaders
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Match
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from node.app.folder.audit_trail import TrailUnwritable
from node.app.folder.login import Login
from node.edge.rpc.actor import acting_as
from node.web.access_log import SAFE_METHODS, AccessLog, log_request
from node.web.pages import switch_language
from node.web.permissions import PUBLIC, Forbidden, User, require_role
from node.web.sessions import RIGHTS_CHANGED, Sessions, actor_of, is_api, keeps_rights
from node.web.sign_in import NOT_SIGNED_IN, cookie_name, enter, retry_signed_in, wanted_page

HEADERS = {
    "Content-Security-Policy": "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; "
    "connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'",
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Referrer-Policy": "same-origin",
    "X-Content-Type-Options": "nosniff",
}
USER_REQUESTS_MAX = 32
"""Concurrent requests of one user who is not an admin, whose open streams could otherwise take every connection."""
_HOST = re.compile(r"(\[[0-9A-Fa-f:.]+\]|[A-Za-z0-9._-]+)(:[0-9]{1,5})?")

Notice = Callable[[Request, int, str], Response]
"""Renders the error page for a rejected request."""


class Guard:
    """ASGI middleware that applies these checks."""

    def __init__(self, app: Starlette, login: Login, sessions: Sessions, access_log: AccessLog, notice: Notice) -> None:
        self._app = app
        self._login = login
        self._sessions = sessions
        self._access_log = access_log
        self._notice = notice
        self._cookie = cookie_name(login)
        self._open_requests: Counter[str] = Counter()

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        scope["app"] = self._app
        request = Request(scope)
        user = request.state.user = self._authenticate(request)
        # Handlers fill these in: the action, more fields for the log, and the `study` or `job` of a download.
        request.state.action, request.state.logged, request.state.subject = None, {}, {}
        handler = self._refusal(request) or switch_language(request) or await self._handler(request, user)
        name, is_started = "" if user is None else user.name, False

        async def cancel_handler() -> None:
            session.reschedule(0)
            await asyncio.Event().wait()

        async def guarded_send(message: Message) -> None:
            nonlocal is_started
            if message["type"] == "http.response.start":
                if message["status"] == 200 and is_api(request) and not keeps_rights(user, self._authenticate(request)):
                    await self._notice(request, 401, RIGHTS_CHANGED)(scope, receive, guarded_send)
                    await cancel_handler()
                try:
                    await self._start(request, message)
                except TrailUnwritable:
                    refusal = self._notice(request, 503, "The audit trail cannot be written, so downloads are paused.")
                    await refusal(scope, receive, guarded_send)
                    await cancel_handler()
                is_started = True
            elif message.get("more_body") and not keeps_rights(user, self._authenticate(request)):
                # The session ended during a stream or a download.
                await cancel_handler()
            await send(message)

        self._open_requests[name] += 1
        try:
            with acting_as(None if user is None else actor_of(request, user)):
                async with asyncio.timeout(None) as session:
                    await handler(scope, receive, guarded_send)
        except TimeoutError:
            if not session.expired():
                raise
        finally:
            self._open_requests -= Counter([name])
            if not is_started:
                # The daemon is stopping, but the action may have taken effect.
                log_request(request, None)

    def _authenticate(self, request: Request) -> User | None:
        if is_api(request):
            return self._sessions.bearer(_bearer_token(request))
        return self._sessions.user(request.cookies.get(self._cookie, ""))

    async def _start(self, request: Request, message: Message) -> None:
        """Complete a response's headers, and record it."""
        headers = MutableHeaders(scope=message)
        headers.update(HEADERS)
        headers.setdefault("Cache-Control", "no-cache" if request.scope["path"].startswith("/static/") else "no-store")
        if message["status"] == 401 and is_api(request):
            headers["WWW-Authenticate"] = "Bearer"
        is_download = "content-disposition" in headers
        await self._access_log.responding(request, message["status"], is_download=is_download)
        log_request(request, message["status"], is_download=is_download)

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
        if request.method not in SAFE_METHODS and not is_same_origin and not is_api(request):
            return self._notice(request, 403, "Rejected a cross-origin request. Nothing was changed.")
        return None

    async def _handler(self, request: Request, user: User | None) -> ASGIApp:
        # Not `request.url`, which older versions of starlette build from the client's `Host` header.
        if request.scope["path"] == "/enter":
            return await self._log_in(request)
        action = self._action(request.scope)
        if action in PUBLIC:
            return self._app
        if user is None:
            return await self._ask_to_sign_in(request)
        if is_api(request):
            await self._access_log.signed_in(request, user, "token")
        try:
            # Without a route, the application responds with an error.
            require_role(request, "dispatch" if action is None else action)
        except Forbidden as error:
            return self._notice(request, 403, str(error))
        if "admin" not in user.roles and self._open_requests[user.name] >= USER_REQUESTS_MAX:
            return self._notice(request, 429, "Too many open pages. Close some and try again.")
        return self._app

    def _action(self, scope: Scope) -> str | None:
        """The name of the route that will handle a request, or to which it will be redirected."""
        for candidate in (scope, {**scope, "path": scope["path"].rstrip("/")}):
            for route in self._app.routes:
                if route.matches(candidate)[0] is Match.FULL:
                    return getattr(route, "name", None) or ""
        return None

    async def _ask_to_sign_in(self, request: Request) -> Response:
        if not is_api(request):
            refusal = self._notice(request, 401, NOT_SIGNED_IN)
            return retry_signed_in(request, refusal)
        if not (token := _bearer_token(request)):
            return self._notice(request, 401, "Send an API token in the header Authorization: Bearer TOKEN.")
        text = "The token is invalid, expired or revoked. An admin can create a new one: lepton user renew NAME --token"
        return await self._fail(request, "token", token, text)

    async def _fail(self, request: Request, method: str, token: str, text: str) -> Response:
        retry_s = await self._access_log.failed(request, method, user=self._sessions.claimed_name(token))
        if not retry_s:
            return self._notice(request, 401, text)
        response = self._notice(request, 429, "Too many failed sign-ins. Ask an admin for a new link or token.")
        response.headers["Retry-After"] = str(retry_s)
        return response

    async def _log_in(self, request: Request) -> Response:
        """Exchange a login token for a session cookie."""
        cookie = self._sessions.open(token := request.query_params.get("token", ""))
        user = None if cookie is None else self._sessions.user(cookie)
        if cookie is None or user is None:
            text = "This link is invalid or expired. Open your newest personal sign-in link, or ask your administrator."
            return await self._fail(request, "link", token, text)
        await self._access_log.signed_in(request, user, "link")
        return enter(self._login, cookie, wanted_page(request, self._login))


def _bearer_token(request: Request) -> str:
    scheme, _, token = request.headers.get("authorization", "").partition(" ")
    return token.strip() if scheme.lower() == "bearer" else ""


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
