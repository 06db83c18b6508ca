"""Finds out whether any process opens a file or folder.

It asks the kernel through inotify, because Python's audit hooks miss C libraries and child processes.
"""

import ctypes
import os
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final

WATCHES_MAX: Final = 4096
"""Each folder and each link takes one. All of a user's processes may have as few as 8,192."""
_IN_OPEN: Final = 0x20
_READ_BYTES: Final = 1 << 16


@contextmanager
def watch_opens(data: Path) -> Iterator[Callable[[], bool]]:
    """Yield a function that returns True only if nothing has opened or listed `data`, or anything in it, so far.

    Where that cannot be proven, such as on other systems than Linux, it returns False. Call it once.
    """
    with ExitStack() as stack:
        try:
            events, paths = _watch(data, stack)
        except OSError:
            events, paths = -1, []
        yield lambda: bool(paths) and not _drain(events) and _reports_opens(events, paths)


def _watch(data: Path, stack: ExitStack) -> tuple[int, list[str]]:
    """The descriptor for events, and the paths that it watches. Raises `OSError`."""
    if sys.platform != "linux":
        raise OSError("inotify is unavailable")
    # A folder's watch covers its files, but not what links lead to. Listing it afterwards would count as opening it.
    paths = [str(data)]
    for path in paths:
        if os.path.isdir(path):
            with os.scandir(path) as entries:
                paths += [entry.path for entry in entries if entry.is_symlink() or entry.is_dir()]
        elif not os.path.isfile(path):
            raise OSError(f"{path} is a special file")
        if len(paths) > WATCHES_MAX:
            raise OSError("too many folders and links")
    libc = ctypes.CDLL(None, use_errno=True)
    events = _checked(libc.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC))
    stack.callback(os.close, events)
    for path in paths:
        _checked(libc.inotify_add_watch(events, os.fsencode(path), _IN_OPEN))
    return events, paths


def _checked(result: int) -> int:
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result


def _drain(events: int) -> bool:
    """Whether there were events."""
    with suppress(BlockingIOError):
        return bool(os.read(events, _READ_BYTES))
    return False


def _reports_opens(events: int, paths: list[str]) -> bool:
    """Open a path on each file system, since silence proves nothing on one that sends no events."""
    try:
        for path in {os.stat(path).st_dev: path for path in paths}.values():
            os.close(os.open(path, os.O_RDONLY | os.O_NONBLOCK))
            if not _drain(events):
                return False
    except OSError:
        return False
    return True
