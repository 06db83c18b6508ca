"""Graceful shutdown for commands: on SIGINT, SIGTERM or SIGHUP, clean up, print a message and exit with 130."""

import asyncio
import signal
import sys
from collections.abc import Coroutine, Iterator
from contextlib import contextmanager
from types import FrameType
from typing import Any

INTERRUPTED = 130
"""The exit code that shells use after Ctrl-C."""
_STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


@contextmanager
def raised() -> Iterator[None]:
    """Within the `with` block, stop signals raise `KeyboardInterrupt`."""
    before = [(number, signal.signal(number, _interrupt)) for number in _handled_signals()]
    try:
        yield
    finally:
        for number, handler in before:
            signal.signal(number, handler)


async def until_signalled(work: Coroutine[Any, Any, int], command: str) -> int:
    """Run `work`, which returns the exit code. A stop signal cancels it, so that it can clean up."""
    running = asyncio.ensure_future(work)
    for number in _handled_signals():
        asyncio.get_running_loop().add_signal_handler(number, running.cancel)
    try:
        return await running
    except asyncio.CancelledError:
        return interrupted(command)


def interrupted(command: str, suffix: str = "") -> int:
    """Print that the command was interrupted, followed by `suffix`. Returns the exit code."""
    print(f"{command}: interrupted{suffix}", file=sys.stderr)
    return INTERRUPTED


def _handled_signals() -> list[signal.Signals]:
    """The stop signals, except those inherited as ignored, such as SIGHUP under `nohup`."""
    return [number for number in _STOP_SIGNALS if signal.getsignal(number) != signal.SIG_IGN]


def _interrupt(number: int, frame: FrameType | None) -> None:
    raise KeyboardInterrupt
