"""Stops an unexpected error in one task from affecting other tasks."""

import errno
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

import structlog

from node.base.types import Digest

log = structlog.get_logger()

DISK_FAILURES = frozenset((errno.ENOSPC, errno.EDQUOT, errno.EIO, errno.EROFS))
"""These affect the whole member and stop the daemon. Other `OSError`s, such as a missing file, affect one task."""


class NotPermitted(Exception):
    """The grant for a range has ended, or its program is no longer allowed."""


@dataclass(slots=True)
class Attempt:
    """Records whether the body of a `with isolate_errors(...)` statement raised."""

    has_failed: bool = False


@contextmanager
def isolate_errors(id_: Digest) -> Iterator[Attempt]:
    """Log an error with its traceback and suppress it, unless the disk has failed."""
    attempt = Attempt()
    try:
        yield attempt
    except Exception as error:
        if isinstance(error, OSError) and error.errno in DISK_FAILURES:
            raise
        attempt.has_failed = True
        log.error("unexpected error in a task", task=id_.hex(), exc_info=error)


def internal_error(org: str) -> str:
    """The message that other members see. The error itself may quote data, so it appears only in the log."""
    return f"An unexpected error occurred at {org}. Its daemon's log has the traceback."
