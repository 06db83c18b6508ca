"""Stops an unexpected error in one transfer from affecting other transfers."""

from collections.abc import Iterator
from contextlib import contextmanager

import structlog

log = structlog.get_logger()


def log_failure(transfer: str, error: Exception) -> str:
    """Log the traceback, and return a reason for operators. The error's text may quote data, so it is left out."""
    log.error("a transfer failed", transfer=transfer, exc_info=error)
    return f"unexpected {type(error).__name__}; the daemon's log has the traceback"


@contextmanager
def isolate_errors(transfer: str) -> Iterator[None]:
    """Log an error instead of raising it. `OSError` passes, because a failing disk concerns the whole member."""
    try:
        yield
    except OSError:
        raise
    except Exception as error:
        log_failure(transfer, error)
