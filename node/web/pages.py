"""Page rendering, caching and live updates.

A page's main content is rendered at most once a second for each user. An open page subscribes to
server-sent events (`?live`), which resend the content whenever it changes.
"""

import asyncio
import json
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from http import HTTPStatus
from typing import Any
from urllib.parse import quote, urlencode

import structlog
from jinja2 import Environment, PackageLoader, StrictUndefined
from markupsafe import Markup
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import HTMLResponse, JSONResponse, RedirectResponse, Response, StreamingResponse

from node.analytics.reports.numbers import share_text
from node.api import Member
from node.api.data_results import permit_state, retired_text
from node.api.oversight.audit_wording import display_text, grant_limits
from node.api.oversight.permit_titles import described_label, described_title
from node.api.study.text import PRIVATE_LIMITS, RISKS, WITHOUT_EXACT, WITHOUT_FORBIDDEN, WITHOUT_PRIVATE
from node.app.jobs.progress import format_loss, result_round, rounds_of
from node.app.jobs.waits import is_stuck, shown_state, waits
from node.app.text.disclosures import EXACT_RISKS
from node.app.text.keep_until import day_before
from node.app.text.query_text import query_text
from node.app.text.study_text import query_state, study_state
from node.app.text.task_text import task_progress, task_states
from node.app.text.timestamps import iso
from node.base.errors import ExplainedError
from node.base.messages import is_warning
from node.base.ml.metrics import format_metric
from node.base.shielding import shielded
from node.ledger.contracts.contract import is_text
from node.ledger.messages import refusal_message
from node.web.i18n import COOKIE, LANGUAGES, Translations, language_of
from node.web.permissions import Forbidden, User, roles_for, without_paths
from node.web.remedies import ENCODINGS, controls_for, places_for
from node.web.sessions import is_api, may, user_of
from node.web.study_endings import ending, with_page_advice

log = structlog.get_logger()

FRESH_S = 1.0
"""The cache lifetime of a page, and the polling interval for live updates."""
CHARACTERS_PER_POLL = 50_000
"""A longer page is polled less often. Rendering hundreds of permits each second would keep the daemon busy."""
STREAM_S = 600.0
"""Streams end after this long, so that the browser reconnects and its session is checked again."""
KEEPALIVE_S = 8.0
"""An idle stream gets a comment this often, because proxies close silent connections."""
CACHED_PAGES_MAX = 64
YEAR_S = 365 * 24 * 3_600
DESTRUCTIVE_VERBS = frozenset(
    {"cancel", "discard", "exclude", "leave", "purge", "refuse", "release", "remove", "revoke", "stop", "suspend"}
    | {"abandon", "erase", "stop_data", "withdraw"}
)
"""An action such as `jobs.stop` ends or deletes something, so its button doesn't look like the way forward."""


@dataclass(frozen=True, slots=True)
class PageData:
    """A template and the values to render it with."""

    template: str
    title: str
    """In English, or a name from the ledger."""
    facts: Mapping[str, Any] = field(default_factory=dict)
    is_live: bool = True
    """Whether the page gets live updates."""
    is_assigned: bool = False
    """Whether the user is assigned to the page's study or job."""


View = Callable[[Member, Request], Awaitable[PageData]]
"""Loads a page's data. Raises `ExplainedError`."""


class PageResponse(HTMLResponse):
    """A rendered page with its data, from which it can be rendered again in another language."""

    def __init__(self, text: str, status: int, page: PageData) -> None:
        super().__init__(text, status)
        self.page = page


@dataclass(frozen=True, slots=True)
class _Content:
    """A page's rendered main content."""

    title: str
    main: str
    is_live: bool


class Pages:
    """The pages of one member."""

    def __init__(self, member: Member, org: str) -> None:
        self._member = member
        self._org = org
        self._cache: dict[tuple[User | None, str, str], tuple[float, asyncio.Task[_Content]]] = {}
        self._templates = Environment(
            loader=PackageLoader("node.web"),
            autoescape=True,
            undefined=StrictUndefined,
            trim_blocks=True,
            lstrip_blocks=True,
            finalize=_sanitize,
            auto_reload=False,
        )
        self._templates.globals.update(study_risks=RISKS, without_forbidden=WITHOUT_FORBIDDEN)
        self._templates.globals.update(exact_risks=EXACT_RISKS, without_exact=WITHOUT_EXACT)
        self._templates.globals.update(refusal_message=refusal_message)
        self._templates.globals.update(private_limits=PRIVATE_LIMITS, without_private=WITHOUT_PRIVATE)
        self._templates.globals.update(roles_for=roles_for, places_for=places_for, encodings=ENCODINGS)
        self._templates.tests.update(stuck=is_stuck, warning=is_warning)
        self._templates.tests.update(destructive=_is_destructive)
        self._templates.filters.update(
            utc=_utc,
            last_day=day_before,
            audit_wording=display_text,
            grant_limits=grant_limits,
            permit_state=permit_state,
            permit_title=described_title,
            retired_text=retired_text,
            term_label=described_label,
            metric=format_metric,
            loss=format_loss,
            result_round=result_round,
            rounds=rounds_of,
            shown_state=shown_state,
            waits=waits,
            query_text=query_text,
            page_advice=with_page_advice,
            query_state=query_state,
            study_ending=ending,
            study_state=study_state,
            task_progress=task_progress,
            task_states=task_states,
            share=share_text,
            controls=controls_for,
            readable=partial(json.dumps, indent=1, ensure_ascii=False),
        )
        self.exception_handlers = {
            ExplainedError: self._explained_error,
            HTTPException: self._not_found,
            Exception: self._internal_error,
        }

    def endpoint(self, view: View) -> Callable[[Request], Awaitable[Response]]:
        """Wrap `view` as an HTTP endpoint."""

        async def handle(request: Request) -> Response:
            # Also before a stream, which could no longer report an error.
            content = await self._content(view, request)
            if "live" in request.query_params:
                # The header stops nginx from holding events back.
                headers = {"X-Accel-Buffering": "no"}
                return StreamingResponse(self._changes(view, request), headers=headers, media_type="text/event-stream")
            return HTMLResponse(self._full_page(request, content))

        return handle

    def render(
        self, request: Request, template: str, title: str, facts: Mapping[str, Any], status: int = 200
    ) -> Response:
        """Render an uncached page."""
        return self.render_page(request, PageData(template, title, facts), status)

    def render_page(self, request: Request, page: PageData, status: int = 200, address: str = "") -> Response:
        """Render a page uncached, and without live updates. `address` shows it again, if the request's doesn't."""
        content = self._render_content(replace(page, is_live=False), request)
        return PageResponse(self._full_page(request, content, status, address), status, page)

    def notice(self, request: Request, status: int, text: str) -> Response:
        """Render an error page, or an error of the API."""
        if is_api(request):
            kind = HTTPStatus(status).phrase.replace(" ", "")
            return JSONResponse({"error": {"type": kind, "message": text}}, status)
        return self.render(request, "notice.html", text, {"status": status, "path": request.scope["path"]}, status)

    def clear_cache(self) -> None:
        """Clear the cache, so that pages reflect an action that was just taken."""
        self._cache.clear()

    async def _changes(self, view: View, request: Request) -> AsyncIterator[str]:
        """Yield the page's main content as an event whenever it changes."""
        until, sent, sent_at = time.monotonic() + STREAM_S, None, 0.0
        while time.monotonic() < until:
            content = await self._content(view, request)
            pause_s = live_pause_s(content.main)
            if content.main != sent:
                sent, sent_at = content.main, time.monotonic()
                yield "".join(f"data: {line}\n" for line in content.main.splitlines()) + "\n"
            elif time.monotonic() + pause_s - sent_at > KEEPALIVE_S:
                sent_at = time.monotonic()
                yield ":\n"
            await asyncio.sleep(pause_s)

    async def _content(self, view: View, request: Request) -> _Content:
        """The page's main content, from the cache if it is fresh."""
        language, now = language_of(request), time.monotonic()
        key = (user_of(request), language, _page_url(request))
        started, rendering = self._cache.get(key, (0.0, None))
        if rendering is None or (rendering.done() and now - started > FRESH_S):
            rendering = asyncio.create_task(self._read(view, request))
            self._cache.pop(key, None)
            self._cache[key] = (now, rendering)
            while len(self._cache) > CACHED_PAGES_MAX:
                del self._cache[next(iter(self._cache))]
        return await shielded(rendering)

    async def _read(self, view: View, request: Request) -> _Content:
        return self._render_content(await view(self._member, request), request)

    def _render_content(self, page: PageData, request: Request) -> _Content:
        translate = Translations(language_of(request))
        title = translate(translate.message(page.title))
        main = self._templates.get_template(page.template).render(
            _=translate, title=title, may=partial(may, request, is_assigned=page.is_assigned), **page.facts
        )
        return _Content(title, main, page.is_live)

    def _full_page(self, request: Request, content: _Content, status: int = 200, address: str = "") -> str:
        language = language_of(request)
        if not address and request.method == "POST" and request.scope["path"].startswith("/do/"):
            address = "/"  # A form that was refused has no result.
        return self._templates.get_template("page.html").render(
            _=Translations(language),
            language=language,
            languages=LANGUAGES,
            org=self._org,
            title=content.title,
            main=Markup(content.main),
            is_live=content.is_live,
            path=request.scope["path"],
            place=address or _page_url(request),
            user=None if status == 401 else user_of(request),
        )

    def _explained_error(self, request: Request, error: Exception) -> Response:
        return self.notice(request, 403 if isinstance(error, Forbidden) else 404, without_paths(request, str(error)))

    def _not_found(self, request: Request, error: Exception) -> Response:
        assert isinstance(error, HTTPException)
        return self.notice(request, error.status_code, "Page not found.")

    def _internal_error(self, request: Request, error: Exception) -> Response:
        log.error("dashboard page failed to render", path=request.scope["path"], exc_info=error)
        return self.notice(request, 500, "Internal error. See the daemon's log for details.")


def live_pause_s(main: str) -> float:
    """How long a live page with this content waits before it is read again."""
    return min(FRESH_S * max(1, len(main) / CHARACTERS_PER_POLL), KEEPALIVE_S)


def _page_url(request: Request) -> str:
    """The page's path and query, without the `live` and `language` parameters."""
    query = urlencode([pair for pair in request.query_params.multi_items() if pair[0] not in ("live", "language")])
    # Not `request.url`, which parses the `Host` header: this also renders the error page for a malformed one.
    return local_page(quote(request.scope["path"]) + (f"?{query}" if query else ""))


def local_page(page: str) -> str:
    """`page` if it is a local path, else `/`. Prevents open redirects."""
    return page if page.startswith("/") and not page.startswith(("//", "/\\")) and page.isprintable() else "/"


def switch_language(request: Request) -> Response | None:
    """For any page's address with the parameter `language`, the redirect to that page in that language."""
    language = request.query_params.get("language", "")
    if language not in LANGUAGES or request.method != "GET" or is_api(request):
        return None
    response = RedirectResponse(_page_url(request), 303)
    response.set_cookie(COOKIE, language, max_age=YEAR_S, httponly=True, samesite="strict")
    return response


def _is_destructive(action: str, fields: Mapping[str, Any]) -> bool:
    withholds = action == "tasks.review" and fields.get("release") == "no"
    return withholds or action.partition(".")[2] in DESTRUCTIVE_VERBS


def _utc(time_ms: int) -> str:
    """A time for browsers without scripts; `page.js` shows it in the reader's time zone."""
    return iso(time_ms).replace("T", " ").replace("Z", " UTC")


def _sanitize(value: Any) -> Any:
    """Replace characters that the ledger forbids, such as bidirectional controls. Refused calls can contain them."""
    if isinstance(value, str) and not isinstance(value, Markup) and not is_text(value, len(value), lines=True):
        # Tabs indent some programs.
        return "".join(
            char if char == "\t" or is_text(char, 1, lines=True) else "\N{REPLACEMENT CHARACTER}" for char in value
        )
    return "" if value is None else value
