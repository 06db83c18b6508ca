"""Renders pages, and keeps open ones current.

A page's main part is rendered at most once a second for all who look at it. An open page holds a stream of events
(`?live`), which sends the main part again when it has changed.
"""

import asyncio
import json
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import Any
from urllib.parse import quote, urlencode

import structlog
from jinja2 import Environment, PackageLoader, StrictUndefined
from markupsafe import Markup
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import HTMLResponse, RedirectResponse, Response, StreamingResponse

from node.api import Member
from node.app.moments import iso
from node.base.errors import ExplainedError
from node.ledger.contracts.contract import is_text
from node.web.words import COOKIE, LANGUAGES, Words, language_of

log = structlog.get_logger()

FRESH_S = 1.0
"""How old a page may be, and how often an open one is looked at."""
STREAM_S = 600.0
"""After so long the browser connects again, so that its token is looked at."""
KEPT_MAX = 64
YEAR_S = 365 * 24 * 3_600


@dataclass(frozen=True, slots=True)
class Shown:
    """What a page shows."""

    template: str
    title: str
    """In English, or a name from the ledger."""
    facts: Mapping[str, Any] = field(default_factory=dict)
    is_live: bool = True
    """Whether an open page is kept current."""


View = Callable[[Member, Request], Awaitable[Shown]]
"""Reads what a page shows. Raises `ExplainedError`."""


@dataclass(frozen=True, slots=True)
class _Part:
    """The main part of a page, rendered."""

    title: str
    main: str
    is_live: bool


class Pages:
    """The pages of one member."""

    def __init__(self, member: Member, org: str) -> None:
        self._member = member
        self._org = org
        self._made: dict[tuple[str, str], tuple[float, asyncio.Task[_Part]]] = {}
        self._templates = Environment(
            loader=PackageLoader("node.web"),
            autoescape=True,
            undefined=StrictUndefined,
            trim_blocks=True,
            lstrip_blocks=True,
            finalize=_legible,
            auto_reload=False,
        )
        self._templates.filters.update(utc=_utc, readable=partial(json.dumps, indent=1, ensure_ascii=False))
        self.faults = {ExplainedError: self._refused, HTTPException: self._missing, Exception: self._broken}

    def shown(self, view: View) -> Callable[[Request], Awaitable[Response]]:
        """The endpoint that shows what `view` reads."""

        async def answer(request: Request) -> Response:
            if (language := request.query_params.get("language")) in LANGUAGES:
                return _chosen(request, str(language))
            if "live" in request.query_params:
                return StreamingResponse(self._changes(view, request), media_type="text/event-stream")
            return self._whole(request, await self._part(view, request))

        return answer

    def answer(
        self, request: Request, template: str, title: str, facts: Mapping[str, Any], status: int = 200
    ) -> Response:
        """A page that is made for one request."""
        shown = Shown(template, title, facts, is_live=False)
        return self._whole(request, self._rendered(shown, language_of(request)), status)

    def notice(self, request: Request, status: int, text: str) -> Response:
        """A page that says why there is nothing else."""
        return self.answer(request, "notice.html", text, {}, status)

    def forget(self) -> None:
        """Read everything anew, because this member has just changed something."""
        self._made.clear()

    async def _changes(self, view: View, request: Request) -> AsyncIterator[str]:
        """The page's main part as an event, each time it has changed."""
        until, sent = time.monotonic() + STREAM_S, None
        while time.monotonic() < until:
            part = await self._part(view, request)
            if part.main != sent:
                sent = part.main
                yield "".join(f"data: {line}\n" for line in part.main.splitlines()) + "\n"
            await asyncio.sleep(FRESH_S)

    async def _part(self, view: View, request: Request) -> _Part:
        """The page's main part, from a moment ago if somebody else has just asked for it."""
        language, now = language_of(request), time.monotonic()
        key = (language, _place(request))
        made_at, made = self._made.get(key, (0.0, None))
        if made is None or (made.done() and now - made_at > FRESH_S):
            made = asyncio.create_task(self._read(view, request, language))
            self._made.pop(key, None)
            self._made[key] = (now, made)
            while len(self._made) > KEPT_MAX:
                del self._made[next(iter(self._made))]
        return await asyncio.shield(made)

    async def _read(self, view: View, request: Request, language: str) -> _Part:
        return self._rendered(await view(self._member, request), language)

    def _rendered(self, shown: Shown, language: str) -> _Part:
        words = Words(language)
        title = words(shown.title)
        main = self._templates.get_template(shown.template).render(_=words, title=title, **shown.facts)
        return _Part(title, main, shown.is_live)

    def _whole(self, request: Request, part: _Part, status: int = 200) -> Response:
        language = language_of(request)
        text = self._templates.get_template("page.html").render(
            _=Words(language),
            language=language,
            languages=LANGUAGES,
            org=self._org,
            title=part.title,
            main=Markup(part.main),
            is_live=part.is_live,
            path=request.scope["path"],
            place=_place(request),
            is_in=status != 401,
        )
        return HTMLResponse(text, status)

    def _refused(self, request: Request, error: Exception) -> Response:
        return self.notice(request, 404, str(error))

    def _missing(self, request: Request, error: Exception) -> Response:
        assert isinstance(error, HTTPException)
        return self.notice(request, error.status_code, "There is no such page.")

    def _broken(self, request: Request, error: Exception) -> Response:
        log.error("a page failed", path=request.scope["path"], exc_info=error)
        return self.notice(request, 500, "This page failed. The daemon's log says why.")


def _place(request: Request) -> str:
    """The page's path and query, as links to it have them."""
    query = urlencode([pair for pair in request.query_params.multi_items() if pair[0] not in ("live", "language")])
    # Not `request.url`, which parses the `Host` header: this also renders the refusal of a malformed one.
    return quote(request.scope["path"]) + (f"?{query}" if query else "")


def _chosen(request: Request, language: str) -> Response:
    response = RedirectResponse(_place(request), 303)
    response.set_cookie(COOKIE, language, max_age=YEAR_S, httponly=True, samesite="strict")
    return response


def _utc(time_ms: int) -> str:
    """A time for browsers without scripts; `page.js` shows it in the reader's time zone."""
    return iso(time_ms).replace("T", " ").replace("Z", " UTC")


def _legible(value: Any) -> Any:
    """Replace what the ledger doesn't allow in texts, as letters that turn the reading direction: refused calls have
    any."""
    if isinstance(value, str) and not isinstance(value, Markup) and not is_text(value, len(value), lines=True):
        return "".join(one if is_text(one, 1, lines=True) else "\N{REPLACEMENT CHARACTER}" for one in value)
    return "" if value is None else value
