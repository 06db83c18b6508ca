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

    error: Exception | None = None

    @property
    def has_failed(self) -> bool:
        return self.error is not None


@contextmanager
def contain_errors(on_error: Callable[[Exception], object], *expected: type[Exception]) -> Iterator[Attempt]:
    """Pass an error to `on_error` and suppress it, unless it is fatal or is a group with a fatal error.

    Errors of the `expected` types propagate too, for the caller to handle.
    """
    attempt = Attempt()
    try:
        yield attempt
    except Exception as error:
        if isinstance(error, expected) or any(_is_fatal(cause) for cause in causes(error)):
            raise
        attempt.error = error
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
