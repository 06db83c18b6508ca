"""Single sign-on, sign-out, and the way back to a page that was opened from another site.

The session cookie is `SameSite=strict`, so a browser withholds it from a navigation that began elsewhere, such as in an
e-mail or at the identity provider. Those navigations end on a page of ours, which starts a new one.
"""

import html
import re
import secrets
from collections import deque
from urllib.parse import quote, unquote, urlencode, urlsplit

from starlette.requests import Request
from starlette.responses import HTMLResponse, RedirectResponse, Response
from starlette.routing import Route

from node.app.admin.oidc import CALLBACK, Provider, ProviderError
from node.app.folder.login import VISIT_S, Login
from node.app.operations.roles import ROLES
from node.web.access_log import AccessLog, log
from node.web.pages import Pages
from node.web.permissions import without_paths
from node.web.sessions import Sessions, user_of

START, SIGNED_OUT = "/sign-in", "/signed-out"
ATTEMPT_S = 900
"""How long a person may take at the provider."""
NOT_SIGNED_IN = "You are not signed in. Open your personal sign-in link, or ask your administrator for one."
USED_STATES_MAX = 10_000
_PAGE = re.compile(r"/(?![/\\])[!-~]{0,1000}")


class SignIn:
    """The routes that need no session. An attempt is kept in a signed cookie, so strangers cannot fill the memory."""

    def __init__(
        self, login: Login, sessions: Sessions, access_log: AccessLog, pages: Pages, provider: Provider | None
    ) -> None:
        self._login = login
        self._sessions = sessions
        self._access_log = access_log
        self._pages = pages
        self._provider = provider
        self._base = login.url or login.address
        self._used_states = deque[str](maxlen=USED_STATES_MAX)

    def routes(self) -> list[Route]:
        """The routes, which are all public."""
        return [
            Route(START, self._start, name="sign-in"),
            Route(CALLBACK, self._callback, name="sign-in"),
            Route("/sign-out", self._sign_out, methods=["POST"], name="sign-in"),
            Route(SIGNED_OUT, self._signed_out, name="sign-in"),
        ]

    async def _start(self, request: Request) -> Response:
        """Go to the page `next`: at once with a session, and otherwise by way of the provider."""
        page = request.query_params.get("next", "")
        page = page if _PAGE.fullmatch(page) else "/"
        if user_of(request) is not None:
            return RedirectResponse(page, 303)
        if self._provider is None:
            refusal = self._pages.notice(request, 401, NOT_SIGNED_IN)
            refusal.set_cookie(_wanted_cookie(self._login), quote(page, safe=""), max_age=ATTEMPT_S, httponly=True)
            return refusal
        state, nonce, verifier = (secrets.token_urlsafe(32) for _ in range(3))
        prompt = "login" if "again" in request.query_params else None
        try:
            url = await self._provider.sign_in_url(
                self._base + CALLBACK, state=state, nonce=nonce, code_verifier=verifier, prompt=prompt
            )
        except ProviderError as error:
            return await self._fail(request, 502, str(error), page)
        response, attempt = RedirectResponse(url, 303), f"{nonce}~{verifier}~{page}"
        # One cookie for each attempt, so that several tabs can sign in at once.
        response.set_cookie(
            f"lepton-attempt-{state}",
            f"{self._login.token('attempt', ATTEMPT_S, f'{state}~{attempt}')}~{attempt}",
            max_age=ATTEMPT_S,
            path=CALLBACK,
            httponly=True,
            samesite="lax",
            secure=self._base.startswith("https:"),
        )
        return response

    async def _callback(self, request: Request) -> Response:
        """Accept the provider's response, once, and only in the browser that began the attempt."""
        state = request.query_params.get("state", "")
        token, _, attempt = request.cookies.get(cookie := f"lepton-attempt-{state}", "").partition("~")
        is_ours = self._login.admits("attempt", token, f"{state}~{attempt}")
        if self._provider is None or not is_ours or state in self._used_states:
            return await self._fail(request, 401, "the attempt has expired, was used, or began in another browser")
        self._used_states.append(state)
        response = await self._finish(request, self._provider, *attempt.split("~", 2))
        response.delete_cookie(cookie, path=CALLBACK)
        return response

    async def _finish(self, request: Request, provider: Provider, nonce: str, verifier: str, page: str) -> Response:
        query = request.query_params
        if "error" in query or "code" not in query:
            reason = f"the provider refused: {query.get('error', '')} {query.get('error_description', '')}"
            return await self._fail(request, 401, reason.strip()[:500], page)
        try:
            identity = await provider.identify(
                self._base + CALLBACK, code=query["code"], nonce=nonce, code_verifier=verifier
            )
        except ProviderError as error:
            return await self._fail(request, 502, str(error), page)
        settings, person = provider.settings, {"identity": identity.name, "label": identity.label or None}
        roles = tuple(role for role in ROLES if not identity.groups.isdisjoint(settings.roles.get(role, ())))
        if identity.missing_groups:
            await self._access_log.failed(request, "sso", reason=identity.missing_groups, **person)
            facts = self._facts(page, why=identity.missing_groups, refused=identity.label or identity.name)
            facts["absent_claim"] = settings.groups_claim
            return self._pages.render(request, "sign_in.html", "Your provider sent no groups", facts, 403)
        if not roles:
            await self._access_log.failed(request, "sso", reason="no role", groups=identity.groups, **person)
            facts = self._facts(page, refused=identity.label or identity.name)
            return self._pages.render(request, "sign_in.html", "You have no role here", facts, 403)
        cookie = self._sessions.open_sso(identity, roles, settings.session_minutes * 60)
        if (user := self._sessions.user(cookie)) is None:
            return await self._fail(request, 403, "the user was changed during the sign-in", page)
        await self._access_log.signed_in(request, user, "sso", **person)
        return enter(self._login, cookie, page)

    async def _sign_out(self, request: Request) -> Response:
        """End the session here first, so that it ends whatever the provider does."""
        response = _landing(SIGNED_OUT)
        if (user := user_of(request)) is not None:
            identity = self._sessions.close(request.cookies[cookie_name(self._login)])
            request.state.user = None
            await self._access_log.signed_out(request, user)
            try:
                if identity is not None and self._provider is not None:
                    url = await self._provider.sign_out_url(identity, self._base + SIGNED_OUT)
                    response = _landing(url or SIGNED_OUT)
            except ProviderError as error:
                facts = self._facts("/", why=without_paths(request, str(error)))
                response = self._pages.render(
                    request, "sign_in.html", "Signed out here, but not at your provider", facts
                )
        response.delete_cookie(cookie_name(self._login))
        return response

    async def _signed_out(self, request: Request) -> Response:
        if user_of(request) is not None:
            return RedirectResponse("/", 303)
        return self._pages.render(request, "sign_in.html", "You are signed out", self._facts("/"))

    async def _fail(self, request: Request, status: int, reason: str, page: str = "/") -> Response:
        if not (retry_s := await self._access_log.failed(request, "sso", reason=reason)):
            log.warning("single sign-on failed", why=reason)
        facts = self._facts(page, why=without_paths(request, reason))
        response = self._pages.render(request, "sign_in.html", "Sign-in failed", facts, 429 if retry_s else status)
        response.headers.update({"Retry-After": str(retry_s)} if retry_s else {})
        return response

    def _facts(self, page: str, why: str = "", refused: str = "") -> dict[str, object]:
        return {"has_sso": self._provider is not None, "start": _start_url(page), "why": why, "refused": refused}


def cookie_name(login: Login) -> str:
    """Cookies are shared across ports, so each member on a host needs its own name for the session's."""
    return f"lepton-{urlsplit(login.address).port}"


def enter(login: Login, cookie: str, page: str = "/") -> Response:
    """Set the session cookie, and go on to a page."""
    response, is_https = _landing(page), (login.url or "").startswith("https:")
    response.set_cookie(cookie_name(login), cookie, max_age=VISIT_S, httponly=True, samesite="strict", secure=is_https)
    if page != "/":
        response.delete_cookie(_wanted_cookie(login))
    return response


def wanted_page(request: Request, login: Login) -> str:
    """The page that this browser last asked for without a session."""
    page = unquote(request.cookies.get(_wanted_cookie(login), ""))
    return page if _PAGE.fullmatch(page) else "/"


def retry_signed_in(request: Request, refusal: Response) -> Response:
    """Make a browser that shows this refusal try its session or single sign-on, and then the same page."""
    if request.method == "GET":
        query = urlencode(request.query_params.multi_items())
        refusal.headers["Refresh"] = f"0;url={_start_url(quote(request.scope['path']) + (query and f'?{query}'))}"
    return refusal


def _wanted_cookie(login: Login) -> str:
    return f"{cookie_name(login)}-next"


def _start_url(page: str) -> str:
    return f"{START}?next={quote(page)}"


def _landing(url: str) -> Response:
    """Unlike a redirect, this starts a same-site navigation, and is not bound by the policy's `form-action`."""
    return HTMLResponse(
        # The proxy would log this page's URL, which may hold a login token, as the next request's referrer.
        '<!doctype html><html lang="en"><meta name="referrer" content="no-referrer">'
        '<title>Lepton</title><link rel="icon" href="/static/icon.svg">'
        f'<meta http-equiv="refresh" content="0;url={html.escape(url)}">'
    )
