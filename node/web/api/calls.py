"""Runs calls independently of their requests, so that neither a proxy's timeout nor a disconnect stops one halfway."""

import asyncio
import secrets
from collections import Counter
from collections.abc import Callable, Coroutine
from typing import Any, Final

from starlette.requests import Request
from starlette.responses import Response

from node.api.http_methods import WAIT_S_MAX
from node.web.api.replies import refusal, unfinished
from node.web.sessions import RIGHTS_CHANGED, keeps_rights

USER_CALLS_MAX: Final = 16
CALLS_MAX: Final = 96
"""The calls that run, or whose replies are kept. The dashboard keeps most of the server's connections."""
KEPT_S: Final = 300.0
"""How long the reply of a slow call waits for its client."""
REPLY_S: Final = WAIT_S_MAX + 5
"""A query that waits for `WAIT_S_MAX` still replies by itself."""


class Calls:
    """The calls in progress."""

    def __init__(self, reply_s: float = REPLY_S) -> None:
        self._reply_s = reply_s
        self._tasks: dict[tuple[str, str], tuple[Request, asyncio.Task[Response]]] = {}

    async def run(self, request: Request, call: Callable[[], Coroutine[Any, Any, Response]]) -> Response:
        """Start a call, and return its reply or tell the client how to wait for it."""
        user, token = request.state.user.name, secrets.token_urlsafe(16)
        if len(self._tasks) >= CALLS_MAX or Counter(owner for owner, _ in self._tasks)[user] >= USER_CALLS_MAX:
            return refusal(429, "Too many calls are in progress. Try again when one has finished.")
        key, task, loop = (user, token), asyncio.create_task(call()), asyncio.get_running_loop()
        self._tasks[key] = request, task
        try:
            return await self.wait(request, token)
        finally:
            if key in self._tasks:
                task.add_done_callback(lambda _: loop.call_later(KEPT_S, self._expire, key))

    async def wait(self, request: Request, token: str) -> Response:
        """Return the reply of one of the user's calls, once."""
        if (key := (request.state.user.name, token)) not in self._tasks:
            return refusal(404, "The call's reply is no longer available. Check its effect before repeating it.")
        first, task = self._tasks[key]
        if not keeps_rights(first.state.user, request.state.user):
            return refusal(403, RIGHTS_CHANGED)
        await asyncio.wait([task], timeout=self._reply_s)
        if not task.done():
            return unfinished("calls.wait", {"call": token})
        self._tasks.pop(key, None)
        # The guard records this request as the call that it completes.
        for name in ("action", "subject", "logged"):
            setattr(request.state, name, getattr(first.state, name))
        return task.result()

    def close(self) -> None:
        """Cancel all calls."""
        for _, task in self._tasks.values():
            task.cancel()

    def _expire(self, key: tuple[str, str]) -> None:
        """Drop a reply that nobody fetched. Its background task deletes its temporary file."""
        _, task = self._tasks.pop(key, (None, None))
        if task is not None and not task.cancelled() and (cleanup := task.result().background):
            asyncio.run_coroutine_threadsafe(cleanup(), task.get_loop())
