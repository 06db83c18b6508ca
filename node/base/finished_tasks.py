"""Reads the outcome of a finished asyncio task."""

import asyncio
from typing import Any


def error_of(task: asyncio.Task[Any]) -> BaseException | None:
    """Return a finished task's exception, or None if it returned or was cancelled.

    Call this for cancelled tasks too: until then, a task keeps its traceback, and all that its frames refer to.
    """
    try:
        return task.exception()
    except asyncio.CancelledError:
        return None
