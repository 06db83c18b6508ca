"""Runs calls independently of their requests, so that neither a proxy's timeout nor a disconnect stops one halfway.

A call that may change something is remembered under its user and its idempotency key, so a client that lost the reply
gets it again instead of causing a second call. The records are in memory, and `remembered_s` tells a client how far
back they are complete: a call that was sent since then, and has no record, never arrived.
"""

import asyncio
import re
import secrets
import time
from collections.abc import Callable, Coroutine
from dataclasses import dataclass
from typing import Any, Final

from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response

from node.api.http.methods import REPLY_S
from node.web.access_log import log_request
from node.web.permissions import User
from node.web.sessions import RIGHTS_CHANGED, keeps_rights

USER_CALLS_MAX: Final = 16
CALLS_MAX: Final = 96
"""The calls that run, or whose replies nobody has fetched. The API and the dashboard's forms each have as many."""
_DECIDING_ROLES: Final = frozenset(("approver", "admin"))
"""Only their own calls count against these users, so that others cannot keep them from stopping work."""
KEPT_S: Final = 600.0
"""How long a finished call is remembered."""
USER_RECORDS_MAX: Final = 500
"""Beyond this, a user's oldest call is forgotten."""
KEPT_BYTES_MAX: Final = 16 << 20
"""Of all replies that were already sent. Beyond this, the oldest are dropped, but their calls are still remembered."""
_KEY: Final = re.compile(r"[!-~]{1,255}")


class CallRefused(HTTPException):
    """A call was not started, or its reply cannot be given."""


class UnknownCall(CallRefused):
    """The user has no such call. Every call that changes something and arrived in the last `remembered_s` is known."""

    def __init__(self, remembered_s: float) -> None:
        super().__init__(404, "The call's reply is no longer available. Check its effect before repeating it.")
        self.remembered_s = remembered_s


@dataclass(frozen=True, slots=True)
class Change:
    """Identifies a request that may change something."""

    key: str | None
    """The client's idempotency key."""
    digest: bytes
    """Of the request's content."""


@dataclass(frozen=True, slots=True)
class Running:
    """The call continues, and `Calls.wait` takes this token."""

    token: str


@dataclass(slots=True)
class _Call:
    user: User
    request: Request | None
    """The one that started the call, until the call has been recorded."""
    digest: bytes | None
    """None if the call only reads."""
    arrived_s: float
    task: asyncio.Task[Response] | None
    """None once the reply has been dropped."""
    is_fetched: bool = False
    logs_itself: bool = False
    """Whether it is a change that has outlasted a request. Nobody may come back for its reply."""
    expiry: asyncio.TimerHandle | None = None

    def reply(self) -> Response | None:
        """The reply of a finished call; None if it was dropped, or if the call raised."""
        if self.task is None or self.task.cancelled() or self.task.exception() is not None:
            return None
        return self.task.result()


class Calls:
    """The calls in progress, and the recent ones that may have changed something. Refusals raise `CallRefused`."""

    def __init__(self, reply_s: float = REPLY_S) -> None:
        self._reply_s = reply_s
        self._calls: dict[tuple[str, str], _Call] = {}
        self._started_s = time.monotonic()
        self._forgotten_s: dict[str, float] = {}
        """When each user's latest forgotten change arrived."""

    async def run(
        self, request: Request, perform: Callable[[], Coroutine[Any, Any, Response]], change: Change | None = None
    ) -> Response | Running:
        """Start a call, unless its key is known, and wait for it as `wait` does."""
        token, digest = secrets.token_urlsafe(16), None
        if change is not None:
            token, digest = change.key or token, change.digest
        if not _KEY.fullmatch(token):
            raise CallRefused(400, "An idempotency key must have 1 to 255 ASCII characters, without spaces.")
        known = self._calls.get((request.state.user.name, token))
        if known is None:
            self._start(request, token, digest, perform)
        elif known.digest != digest:
            raise CallRefused(422, "This idempotency key belongs to a different request. Use a new key.")
        return await self.wait(request, token)

    async def wait(self, request: Request, token: str) -> Response | Running:
        """Return the reply of one of the user's calls, if it is ready in time. That of a read is returned once."""
        name = request.state.user.name
        if (call := self._calls.get((name, token))) is None:
            raise UnknownCall(time.monotonic() - self._forgotten_s.get(name, self._started_s))
        if not keeps_rights(call.user, request.state.user):
            raise CallRefused(403, RIGHTS_CHANGED)
        if (task := call.task) is None:
            raise CallRefused(410, "The call has finished, but its reply is no longer available. Check its effect.")
        try:
            await asyncio.wait([task], timeout=self._reply_s)
        finally:
            call.logs_itself |= call.digest is not None and not task.done()
        if not task.done():
            return Running(token)
        if call.request is not None:
            # The guard records this request as the call that it completes.
            request.state.action, request.state.subject = call.request.state.action, call.request.state.subject
            if not call.logs_itself:
                request.state.logged = call.request.state.logged
        call.is_fetched = True
        if call.digest is None:
            self._forget((name, token))
        else:
            call.request = None
            self._drop_old_replies()
        return task.result()

    def close(self) -> None:
        """Cancel all calls."""
        for call in self._calls.values():
            if call.task is not None:
                call.task.cancel()

    def _start(
        self, request: Request, token: str, digest: bytes | None, perform: Callable[[], Coroutine[Any, Any, Response]]
    ) -> None:
        user = request.state.user
        owners = [name for (name, _), call in self._calls.items() if not call.is_fetched]
        is_full = len(owners) >= CALLS_MAX and _DECIDING_ROLES.isdisjoint(user.roles)
        if is_full or owners.count(user.name) >= USER_CALLS_MAX:
            raise CallRefused(429, "Too many calls are in progress. Try again when one has finished.")
        records = [key for key, call in self._calls.items() if key[0] == user.name and call.is_fetched]
        if len(records) >= USER_RECORDS_MAX:
            self._forget(records[0])
        key, task = (user.name, token), asyncio.create_task(perform())
        call = self._calls[key] = _Call(user, request, digest, time.monotonic(), task)

        def finish(done: asyncio.Task[Response]) -> None:
            call.expiry = done.get_loop().call_later(KEPT_S, self._expire, key)
            if call.logs_itself and call.request is not None:
                reply = call.reply()
                log_request(call.request, None if reply is None else reply.status_code)

        task.add_done_callback(finish)

    def _drop_old_replies(self) -> None:
        kept_bytes = 0
        for call in reversed(self._calls.values()):
            if not call.is_fetched:
                continue
            reply = call.reply()
            kept_bytes += 0 if reply is None else len(reply.body)
            if reply is None or kept_bytes > KEPT_BYTES_MAX:
                call.task = None

    def _expire(self, key: tuple[str, str]) -> None:
        reply = self._calls[key].reply()
        self._forget(key)
        # The background task of a reply that nobody fetched deletes its temporary file.
        if reply is not None and reply.background is not None:
            asyncio.run_coroutine_threadsafe(reply.background(), asyncio.get_running_loop())

    def _forget(self, key: tuple[str, str]) -> None:
        if (call := self._calls.pop(key, None)) is None:
            return
        if call.expiry is not None:
            call.expiry.cancel()
        if call.digest is not None:
            name = call.user.name
            self._forgotten_s[name] = max(call.arrived_s, self._forgotten_s.get(name, self._started_s))
