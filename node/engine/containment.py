"""Decides which errors stop the daemon, and confines all others to the job, task, transfer or capability at fault.

Capabilities act on ledger state that other members wrote. If an unexpected error ended the daemon, one transaction
could stop it, and stop it again after every restart.
"""

import errno
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

DISK_FAILURES = frozenset((errno.ENOSPC, errno.EDQUOT, errno.EIO, errno.EROFS))
"""These affect the whole member and stop the daemon. Other `OSError`s, such as a missing file, are contained."""


class FatalError(OSError):
    """Stops the daemon on purpose, such as for a setting that cannot work. The message says what to do."""


@dataclass(slots=True)
class Attempt:
    """Records whether the body of a `with contain_errors(...)` statement raised."""

    has_failed: bool = False


@contextmanager
def contain_errors(on_error: Callable[[Exception], object]) -> Iterator[Attempt]:
    """Pass an error to `on_error` and suppress it, unless it is fatal or is a group with a fatal error."""
    attempt = Attempt()
    try:
        yield attempt
    except Exception as error:
        if any(_is_fatal(cause) for cause in causes(error)):
            raise
        attempt.has_failed = True
        on_error(error)


def causes(error: Exception) -> Iterator[Exception]:
    """The error itself, or the errors inside it if it is a group."""
    if isinstance(error, ExceptionGroup):
        for inner in error.exceptions:
            yield from causes(inner)
    else:
        yield error


def _is_fatal(error: Exception) -> bool:
    return isinstance(error, FatalError) or (isinstance(error, OSError) and error.errno in DISK_FAILURES)
