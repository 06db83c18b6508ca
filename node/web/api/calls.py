"""Runs calls independently of their requests, so that neither a proxy's timeout nor a disconnect stops one halfway."""

import asyncio
import secrets
from collections import Counter
from collections.abc import Callable, Coroutine
from typing import Any, Final

from starlette.responses import Response

from node.api.http_methods import WAIT_S_MAX
from node.web.api.replies import refusal, unfinished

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
        self._tasks: dict[tuple[str, str], asyncio.Task[Response]] = {}

    async def run(self, user: str, call: Callable[[], Coroutine[Any, Any, Response]]) -> Response:
        """Start a call, and return its reply or tell the client how to wait for it."""
        if len(self._tasks) >= CALLS_MAX or Counter(owner for owner, _ in self._tasks)[user] >= USER_CALLS_MAX:
            return refusal(429, "Too many calls are in progress. Try again when one has finished.")
        token = secrets.token_urlsafe(16)
        self._tasks[user, token] = asyncio.create_task(call())
        try:
            return await self.wait(user, token)
        finally:
            if task := self._tasks.get((user, token)):
                task.add_done_callback(lambda _: task.get_loop().call_later(KEPT_S, self._forget, user, token))

    async def wait(self, user: str, token: str) -> Response:
        """Return the reply of one of the user's calls, once."""
        if (task := self._tasks.get((user, token))) is None:
            return refusal(404, "The call's reply is no longer available. Check its effect before repeating it.")
        await asyncio.wait([task], timeout=self._reply_s)
        if not task.done():
            return unfinished("calls.wait", {"call": token})
        self._forget(user, token)
        return task.result()

    def close(self) -> None:
        """Cancel all calls."""
        for task in self._tasks.values():
            task.cancel()

    def _forget(self, user: str, token: str) -> None:
        self._tasks.pop((user, token), None)
