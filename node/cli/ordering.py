"""Holds a command's notes back, so that its result is the first line."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar

_held: ContextVar[list[Callable[[], None]] | None] = ContextVar("held", default=None)


@contextmanager
def result_first() -> Iterator[None]:
    """Print the notes of a block or a function when it ends, even if it fails. Not for those that report progress."""
    token = _held.set([])
    try:
        yield
    finally:
        stop_holding()
        _held.reset(token)


def after_result(show: Callable[[], None]) -> None:
    """Call `show` at the end of `result_first`, or at once outside it."""
    if (held := _held.get()) is None:
        show()
    else:
        held.append(show)


def stop_holding() -> None:
    """Print what is held, and later notes at once. A user must see them before answering a question."""
    held = _held.get()
    _held.set(None)
    while held:
        held.pop(0)()
