"""Keeps an unexpected error within the task or range that caused it."""

import errno
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from node.base.types import Digest

DISK_FAILURES = frozenset((errno.ENOSPC, errno.EDQUOT, errno.EIO, errno.EROFS))
"""These concern the whole member, and end the daemon. Other `OSError`s, such as a missing file, concern one task."""


@dataclass(slots=True)
class Attempt:
    """Whether the block that `contained` guards has raised."""

    has_failed: bool = False


@contextmanager
def contained(id_: Digest, log: Callable[[str], None]) -> Iterator[Attempt]:
    """Log an error with its traceback and suppress it, unless the disk has failed."""
    attempt = Attempt()
    try:
        yield attempt
    except Exception as error:
        if isinstance(error, OSError) and error.errno in DISK_FAILURES:
            raise
        attempt.has_failed = True
        log(f"unexpected error in the task {id_.hex()[:12]}:\n{traceback.format_exc()}")


def internal_error(org: str) -> str:
    """What other members are told. The error itself may quote data, so it stays in the log."""
    return f"An unexpected error occurred at {org}. Its daemon's log has the traceback."
