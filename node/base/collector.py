"""Control of Python's cyclic garbage collector."""

import atexit
import gc
from collections.abc import Iterator
from contextlib import contextmanager

COLLECT_AFTER = (20_000, 20, 20)
"""Thresholds of the garbage collector. With Python's defaults it took more than half of a busy member's time, and found
little, because nearly all objects are freed by reference counting."""


def collect_rarely() -> None:
    """Tune the collector for a whole process of Lepton's own. Not for a library call, whose process is the user's."""
    gc.set_threshold(*COLLECT_AFTER)
    # Otherwise Python searches all objects for cycles several times while it exits.
    atexit.register(gc.freeze)


@contextmanager
def gc_paused() -> Iterator[None]:
    """Suspend collections while allocating many objects that are not garbage."""
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_enabled:
            gc.enable()


@contextmanager
def permanent_imports() -> Iterator[None]:
    """Exempt what is imported here from all collections, which saves a fifth of a process's start-up time."""
    with gc_paused():
        yield
        gc.freeze()
